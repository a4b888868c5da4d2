// Interns the JSON values of a history as integers, called tokens. Equal values get the same token.
#pragma once
#include <cmath>
#include <cstdlib>
#include <map>
#include <string>
#include <vector>

#include "formats/json.hpp"
#include "formats/text_ids.hpp"
#include "isolation/steps.hpp"

namespace harness {

using transactions::EMPTY_LIST;
using transactions::NIL;
using transactions::Token;

// Converts JSON values to tokens (integer ids). Values are equal as in Python, whatever their
// spelling: 1.0 equals 1, and "\u00e9" equals "é". An object equals the list of its sorted members,
// as after `harness.history.columns.freeze`.
class ValueTokens {
 public:
  // Whether some number has an odd token, so that the tokens are not ordered like the numbers.
  bool has_unordered_numbers = false;

  // Returns the token of a valid JSON value. The integer n has the token 2n, and all other values
  // get odd tokens.
  Token token(std::string_view text) {
    if (equals_literal(text, "null")) return NIL;
    char c = text[0];
    if (int64_t number = words::parse_unsigned(text); number >= 0 && text.size() <= MAX_DIGITS)
      return 2 * number;
    if (c == '-' || is_digit(c)) return number_token(text);
    if (c == '[') return list_token(text);
    if (c == '{') return object_token(text);
    return text.find('\\') == text.npos ? intern(text) : intern(unescaped(text));
  }

  // Consumes a value, and returns its token.
  Token token(JsonScanner& json) {
    int64_t number = json.consume_unsigned();
    return number < 0 ? token(json.consume_value()) : 2 * number;
  }

 private:
  static constexpr size_t MAX_DIGITS = 18;
  static constexpr double MAX_INTEGER = 1e18;
  // The first byte of a canonical form that is not JSON text.
  static constexpr char DOUBLE = 'd', LIST = 'l';
  TextIds canonical_forms_;

  Token intern(std::string_view canonical) {
    return 2 * static_cast<Token>(canonical_forms_.id_of(canonical)) + 1;
  }

  Token number_token(std::string_view text) {
    std::string_view digits = text.substr(text[0] == '-');
    uint64_t found = 0;
    for (char digit : digits) {
      if (!is_digit(digit)) return decimal_token(text);
      found = 10 * found + (digit - '0');
    }
    if (digits.size() <= MAX_DIGITS) return (text[0] == '-' ? -2 : 2) * static_cast<Token>(found);
    has_unordered_numbers = true;
    return intern(text);
  }

  Token decimal_token(std::string_view text) {
    std::string copy(text);
    char* end;
    double number = std::strtod(copy.c_str(), &end);
    // `end` shows a locale with a decimal comma. A larger number may equal an interned integer.
    if (*end || std::abs(number) >= MAX_INTEGER) throw UnsupportedInput();
    if (number == std::floor(number)) return 2 * static_cast<Token>(number);
    has_unordered_numbers = true;
    char canonical[1 + sizeof number] = {DOUBLE};
    std::memcpy(canonical + 1, &number, sizeof number);
    return intern({canonical, sizeof canonical});
  }

  // Returns a string with its quotes, and with each escape sequence replaced by its UTF-8.
  static std::string unescaped(std::string_view text) {
    std::string found;
    for (size_t at; (at = text.find('\\')) != text.npos;) {
      found += text.substr(0, at);
      JsonScanner json(text.substr(at));
      uint32_t code = json.consume_escape();
      text.remove_prefix(json.position() - text.data());
      int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
      found += static_cast<char>(more ? 0xff80 >> more | code >> 6 * more : code);
      while (more--) found += static_cast<char>(0x80 | (code >> 6 * more & 0x3f));
    }
    return found += text;
  }

  Token sequence_token(const std::vector<Token>& elements) {
    if (elements.empty()) return EMPTY_LIST;
    std::string canonical(1, LIST);
    canonical.append(reinterpret_cast<const char*>(elements.data()),
                     elements.size() * sizeof(Token));
    return intern(canonical);
  }

  Token list_token(std::string_view text) {
    JsonScanner json(text);
    std::vector<Token> elements;
    json.consume('[');
    for (; !json.consume(']'); json.consume(',')) elements.push_back(token(json));
    return sequence_token(elements);
  }

  Token object_token(std::string_view text) {
    JsonScanner json(text);
    std::map<std::string, Token> members;  // of several members with one name, the last counts
    json.consume('{');
    for (; !json.consume('}'); json.consume(',')) {
      std::string name = unescaped(json.consume_string());
      json.consume(':');
      members[name] = token(json);
    }
    std::vector<Token> pairs;
    for (const auto& [name, value] : members)
      pairs.push_back(sequence_token({intern('"' + name + '"'), value}));
    return sequence_token(pairs);
  }
};

}  // namespace harness
