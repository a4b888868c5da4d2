// Numbers for the values in the text of a history. Equal values have one number.
#pragma once
#include <deque>
#include <string>
#include <unordered_map>

#include "formats/json.hpp"
#include "isolation/steps.hpp"

namespace harness {

using transactions::EMPTY;
using transactions::NIL;
using transactions::Token;

class Values {
 public:
  // The texts of values that are no whole numbers, in the order of their tokens.
  const std::deque<std::string>& texts() const { return texts_; }
  static bool is_number(Token token) { return token % 2 == 0 && token > EMPTY; }

  // Return the token of a value. Whole numbers are their own: 2 n.
  Token token(std::string_view text) {
    if (is(text, "null")) return NIL;
    char c = text[0];
    if (c == '-' || (c >= '0' && c <= '9')) {
      int64_t found = 0;
      for (char digit : text.substr(c == '-')) found = 10 * found + (digit - '0');
      return 2 * (c == '-' ? -found : found);
    }
    if (c == '[' || c == '{') return list(text);
    return of_text(text);
  }

  // Pass a value; return its token.
  Token token(Json& json) {
    int64_t number = json.natural();
    return number < 0 ? token(json.value()) : 2 * number;
  }

 private:
  std::deque<std::string> texts_;  // a deque: `numbers_` refers to its elements
  std::unordered_map<std::string_view, Token> numbers_;

  Token of_text(std::string_view text) {
    auto known = numbers_.find(text);
    if (known != numbers_.end()) return known->second;
    texts_.emplace_back(text);
    Token made = 2 * static_cast<Token>(texts_.size()) - 1;
    numbers_.emplace(texts_.back(), made);
    return made;
  }

  // Spaces do not tell lists apart. The order of the fields of an object would.
  Token list(std::string_view text) {
    if (Json empty(text); empty.pass('[') && empty.pass(']')) return EMPTY;
    if (text.find('{') != text.npos) throw Unusual();
    if (text.find_first_of(" \n\r\t") == text.npos) return of_text(text);
    std::string plain;
    bool quoted = false;
    for (char c : text) {
      quoted ^= c == '"';
      if (quoted || (c != ' ' && c != '\n' && c != '\r' && c != '\t')) plain += c;
    }
    return of_text(plain);
  }
};

}  // namespace harness
