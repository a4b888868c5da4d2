// Parses the times of records exactly. `Row.time` in Python has the same rules.
#pragma once
#include <charconv>
#include <cmath>
#include <cstdlib>
#include <functional>
#include <optional>
#include <unordered_map>

#include "formats/record_rows.hpp"
#include "formats/text_buffer.hpp"

namespace harness::records {

// A non-negative fixed-point number. All times of a file have the same number of decimal places.
using Time = __int128;

constexpr int MAX_TIME_DIGITS = 37;  // the sum of two times still fits
constexpr auto POWERS_OF_TEN = [] {
  std::array<Time, MAX_TIME_DIGITS + 1> powers{1};
  for (size_t i = 1; i < powers.size(); i++) powers[i] = 10 * powers[i - 1];
  return powers;
}();

// Returns a time multiplied by 10^`exponent`, and rounded half up.
inline Time shifted(Time time, int exponent) {
  if (exponent == 0 && time < POWERS_OF_TEN[MAX_TIME_DIGITS]) return time;
  if (exponent < -MAX_TIME_DIGITS) return 0;
  if (exponent < 0) return (time + POWERS_OF_TEN[-exponent] / 2) / POWERS_OF_TEN[-exponent];
  if (exponent > MAX_TIME_DIGITS || time >= POWERS_OF_TEN[MAX_TIME_DIGITS - exponent])
    throw UnsupportedInput();
  return time * POWERS_OF_TEN[exponent];
}

inline void add_number(TextBuffer& out, Time number) {
  constexpr int WORD_DIGITS = 18;
  char digits[24] = {};
  if (number <= INT64_MAX)
    return out.add({digits, std::to_chars(digits, std::end(digits), int64_t(number)).ptr});
  constexpr Time WORD = POWERS_OF_TEN[WORD_DIGITS];
  add_number(out, number / WORD);
  std::to_chars(digits, std::end(digits), int64_t(WORD + number % WORD));  // keeps leading zeros
  out.add({digits + 1, WORD_DIGITS});
}

// A number as `digits` / 10^`places`, with as few places as possible.
struct Decimal {
  Time digits = 0;
  int places = 0;

  void round_to(int max_places) {
    if (places <= max_places) return;
    digits = shifted(digits, max_places - places);
    for (places = max_places; places > 0 && digits % 10 == 0; places--) digits /= 10;
  }
};

// The field of a time, with its unit as a power of ten of nanoseconds.
struct TimeField {
  int field = -1;  // -1 if the row has no such time
  int exponent = 0;
  bool is_duration = false;
};

// Parses numbers, and the seconds of dates. Python parses the rest of a date, once for each minute.
class TimeParser {
 public:
  enum Form { OTHER, NUMBER, DATE };
  // Takes the text before and after a date's seconds. Returns nanoseconds, or -1 if it is invalid.
  using ParseMinute = std::function<int64_t(std::string_view, std::string_view)>;

  int places = 0;                         // of every `Time`; final once `form` has seen all cells
  bool has_fraction = false;              // whether `parse` has seen a number that is not whole
  bool has_fractional_durations = false;  // among the cells that `form` has seen

  TimeParser(char delimiter, int duration_places, ParseMinute parse_minute)
      : delimiter_(delimiter),
        duration_places_(duration_places),
        parse_minute_(std::move(parse_minute)) {}

  [[gnu::always_inline]] Form form(std::string_view cell, bool is_duration) {
    return words::is_short_natural(cell) ? NUMBER : parse_form(cell, is_duration);
  }

  Form parse_form(std::string_view cell, bool is_duration) {
    if (words::parse_unsigned(cell) >= 0) return NUMBER;
    std::optional<Decimal> number = parse_number(cell);
    if (number && is_duration) {
      has_fractional_durations |= number->places > 0;
      number->round_to(duration_places_);
    }
    if (number) places = std::max(places, number->places);
    return number ? NUMBER : parse_date(cell) ? DATE : OTHER;
  }

  [[gnu::always_inline]] Time parse(const Row& row, const TimeField& from) {
    if (from.field < 0) return 0;
    std::string_view cell = row.cell(from.field);
    int64_t whole = words::parse_unsigned(cell);
    if (whole < 0) return parse_other(cell, from);
    return places + from.exponent ? shifted(whole, places + from.exponent) : whole;
  }

  Time parse_other(std::string_view cell, const TimeField& from) {
    if (std::optional<Decimal> number = parse_number(cell)) {
      if (from.is_duration) number->round_to(duration_places_);
      has_fraction |= number->places > 0;
      return shifted(number->digits, places - number->places + from.exponent);
    }
    if (auto date = parse_date(cell)) return shifted(*date, places);
    throw UnsupportedInput();
  }

  int duration_places() const { return duration_places_; }

  // Returns the decimal places of a number; 0 for a date.
  int places_of(std::string_view cell) const {
    return parse_number(cell).value_or(Decimal()).places;
  }

  // Returns the double that is nearest to a number times 10^`exponent`; NaN for a date.
  double as_float(std::string_view cell, int exponent) const {
    std::optional<Decimal> number = parse_number(cell);
    if (!number) return NAN;
    TextBuffer text(64);
    add_number(text, number->digits);
    text.add('e');
    add_number(text, exponent - number->places);
    text.add('\0');
    return std::strtod(text.text().data(), nullptr);
  }

 private:
  static constexpr size_t MAX_MINUTES = 1 << 16;
  char delimiter_;
  int duration_places_;
  ParseMinute parse_minute_;
  std::unordered_map<std::string, int64_t> minutes_;
  std::string before_, after_;  // the text around the seconds of the previous date
  int64_t minute_ = -1;

  std::string_view unquote(std::string_view cell) const {
    return !delimiter_ && cell.starts_with('"') ? cell.substr(1, cell.size() - 2) : cell;
  }

  // Parses a JSON number, or else digits with at most one decimal point, which may be in quotes.
  std::optional<Decimal> parse_number(std::string_view cell) const {
    std::string_view text = unquote(cell);
    if (text.empty() || !is_digit(text[0]) || text.size() > MAX_TIME_DIGITS) return {};
    size_t at = 0;
    auto skip_digits = [&] {
      while (at < text.size() && is_digit(text[at])) at++;
      return at;
    };
    std::string_view whole = text.substr(0, skip_digits()), fraction;
    bool has_decimal_comma = delimiter_ && delimiter_ != ',';
    if (at < text.size() && (text[at] == '.' || (text[at] == ',' && has_decimal_comma))) {
      size_t begin = ++at;
      fraction = text.substr(begin, skip_digits() - begin);
    }
    bool has_exponent = at < text.size(), is_bare_json = !delimiter_ && text.size() == cell.size();
    if ((has_exponent || is_bare_json) && !is_number(cell)) return {};
    while (fraction.ends_with('0')) fraction.remove_suffix(1);
    Decimal found{to_integer(whole) * POWERS_OF_TEN[fraction.size()] + to_integer(fraction),
                  static_cast<int>(fraction.size())};
    if (has_exponent) apply_exponent(found, text.substr(at + 1));
    return found;
  }

  static Time to_integer(std::string_view digits) {
    constexpr size_t WORD_DIGITS = 19;  // arithmetic on 64 bits is faster
    uint64_t first = 0;
    for (char digit : digits.substr(0, WORD_DIGITS)) first = 10 * first + (digit - '0');
    Time found = first;
    for (size_t i = WORD_DIGITS; i < digits.size(); i++) found = 10 * found + (digits[i] - '0');
    return found;
  }

  static void apply_exponent(Decimal& number, std::string_view text) {
    int exponent = to_integer(text.substr(!is_digit(text[0])));
    number.places += text[0] == '-' ? exponent : -exponent;
    if (number.places < 0) number = {shifted(number.digits, -number.places), 0};
    for (; number.places > 0 && number.digits % 10 == 0; number.places--) number.digits /= 10;
  }

  std::optional<Time> parse_date(std::string_view cell) {
    std::string_view text = unquote(cell);
    if (!delimiter_ && text.size() == cell.size()) return {};
    auto peek = [&](size_t at) { return at < text.size() ? text[at] : '\0'; };
    size_t colon = text.find(':');
    if (colon == text.npos || peek(colon + 3) != ':') return {};
    size_t seconds = colon + (peek(colon + 6) == ':' ? 7 : 4), at = seconds + 2;
    if (!is_digit(peek(seconds)) || peek(seconds) > '5' || !is_digit(peek(seconds + 1))) return {};
    int64_t weight = 1'000'000'000;
    int64_t nanos = (10 * (text[seconds] - '0') + text[seconds + 1] - '0') * weight;
    if ((peek(at) == '.' || peek(at) == ',') && is_digit(peek(at + 1)))
      for (at++; is_digit(peek(at)); at++) nanos += (weight /= 10) * (text[at] - '0');
    std::string_view after = text.substr(at);
    // Go appends a reading of the monotonic clock, which differs in every row.
    size_t monotonic = after.find(" m=");
    if (monotonic != after.npos && after.rfind(' ') == monotonic && monotonic + 4 < after.size())
      after = after.substr(0, monotonic + 4);
    if (text.substr(0, seconds) != before_ || after != after_) {
      before_ = text.substr(0, seconds);
      after_ = after;
      if (minutes_.size() == MAX_MINUTES) minutes_.clear();
      auto [found, is_new] = minutes_.try_emplace(before_ + "00" + after_);
      if (is_new) found->second = parse_minute_(before_, after_);
      minute_ = found->second;
    }
    if (minute_ < 0) return {};
    return Time{minute_} + nanos;
  }
};

}  // namespace harness::records
