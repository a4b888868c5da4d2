// Interns the JSON values of a history as integers, called tokens. Equal values get the same token.
#pragma once
#include <deque>
#include <string>
#include <unordered_map>

#include "formats/json.hpp"
#include "isolation/steps.hpp"

namespace harness {

using transactions::EMPTY_LIST;
using transactions::NIL;
using transactions::Token;

// Converts JSON values to tokens (integer ids), and stores the text of the values that are not
// integers.
class ValueTokens {
 public:
  // The texts of the non-integer values, in token order.
  const std::deque<std::string>& texts() const { return texts_; }
  static bool is_number(Token token) { return token % 2 == 0 && token > EMPTY_LIST; }

  // Returns the token of a value. The integer n has the token 2n, and interned texts get odd
  // tokens.
  Token token(std::string_view text) {
    if (equals_literal(text, "null")) return NIL;
    char c = text[0];
    if (c == '-' || (c >= '0' && c <= '9')) {
      int64_t found = 0;
      for (char digit : text.substr(c == '-')) found = 10 * found + (digit - '0');
      return 2 * (c == '-' ? -found : found);
    }
    if (c == '[' || c == '{') return list_token(text);
    return intern(text);
  }

  // Consumes a value, and returns its token.
  Token token(JsonScanner& json) {
    int64_t number = json.consume_unsigned();
    return number < 0 ? token(json.consume_value()) : 2 * number;
  }

 private:
  std::deque<std::string> texts_;  // a deque, because `tokens_by_text_` points into its elements
  std::unordered_map<std::string_view, Token> tokens_by_text_;

  Token intern(std::string_view text) {
    auto known = tokens_by_text_.find(text);
    if (known != tokens_by_text_.end()) return known->second;
    texts_.emplace_back(text);
    Token id = 2 * static_cast<Token>(texts_.size()) - 1;
    tokens_by_text_.emplace(texts_.back(), id);
    return id;
  }

  // Returns the token of a list. Whitespace is removed first, so that equal lists have equal text.
  // Objects are unsupported, because their field order would need normalizing too.
  Token list_token(std::string_view text) {
    if (JsonScanner empty(text); empty.consume('[') && empty.consume(']')) return EMPTY_LIST;
    if (text.find('{') != text.npos) throw UnsupportedInput();
    if (text.find_first_of(" \n\r\t") == text.npos) return intern(text);
    std::string plain;
    bool quoted = false;
    for (char c : text) {
      quoted ^= c == '"';
      if (quoted || (c != ' ' && c != '\n' && c != '\r' && c != '\t')) plain += c;
    }
    return intern(plain);
  }
};

}  // namespace harness
