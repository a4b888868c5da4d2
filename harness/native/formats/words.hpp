// Processes text eight bytes at a time, in the bytes of an integer (SWAR). A loop over single bytes
// mispredicts the end of most cells and numbers. No function reads beyond its text.
#pragma once
#include <bit>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace harness::words {

constexpr uint64_t ONES = 0x0101010101010101, HIGH_BITS = 0x80 * ONES, ZEROS = '0' * ONES;

// Returns `BYTES` bytes of text, with the first in the lowest bits.
template <size_t BYTES = 8>
[[gnu::always_inline]] inline uint64_t load(const char* at) {
  uint64_t word = 0;
  std::memcpy(&word, at, BYTES);
  return std::endian::native == std::endian::little ? word : __builtin_bswap64(word);
}

[[gnu::always_inline]] inline void store(char* at, uint64_t word) {
  if (std::endian::native != std::endian::little) word = __builtin_bswap64(word);
  std::memcpy(at, &word, sizeof word);
}

// Returns the first eight bytes of a text that is not empty, padded with zeros.
[[gnu::always_inline]] inline uint64_t load_prefix(std::string_view text) {
  const char* at = text.data();
  size_t size = text.size();
  if (size >= 8) return load(at);
  if (size >= 4) return load<4>(at) | load<4>(at + size - 4) << 8 * (size - 4);
  auto byte = [&](size_t i) { return uint64_t{static_cast<unsigned char>(at[i])} << 8 * i; };
  return byte(0) | byte(size / 2) | byte(size - 1);
}

// These two set the high bit of the first such byte. The bits of later bytes may be wrong.
[[gnu::always_inline]] inline uint64_t first_equal(uint64_t word, char c) {
  word ^= static_cast<unsigned char>(c) * ONES;
  return (word - ONES) & ~word & HIGH_BITS;
}
[[gnu::always_inline]] inline uint64_t first_non_digit(uint64_t word) {
  word ^= ZEROS;
  return ((word + (0x80 - 10) * ONES) | word) & HIGH_BITS;
}

// Returns the position of the first byte that `first` marks, or `end`.
template <typename First>
[[gnu::always_inline]] inline const char* find(const char* at, const char* end, First first) {
  for (; end - at >= 8; at += 8)
    if (uint64_t found = first(load(at))) return at + std::countr_zero(found) / 8;
  if (at == end) return end;
  uint64_t past_end = uint64_t{0x80} << 8 * (end - at);
  return at + std::countr_zero(first(load_prefix({at, end})) | past_end) / 8;
}

[[gnu::always_inline]] inline const char* skip_digits(const char* at, const char* end) {
  return find(at, end, [](uint64_t word) { return first_non_digit(word); });
}

// Returns the value of an integer in JSON's syntax from 0 to 2^63 - 1, and -1 for any other text.
[[gnu::always_inline]] inline int64_t parse_unsigned(std::string_view text) {
  constexpr size_t MAX_DIGITS = 19;
  if (text.empty() || text.size() > MAX_DIGITS || (text[0] == '0' && text.size() > 1)) return -1;
  size_t at = (text.size() - 1) % 8 + 1;  // the first word is padded with leading zeros
  uint64_t word = (load_prefix(text) ^ ZEROS) << 8 * (8 - at), found = 0;
  for (;; word = load(text.data() + at) ^ ZEROS, at += 8) {
    if (first_non_digit(word ^ ZEROS)) return -1;
    word = (10 * word + (word >> 8)) & 0x00ff00ff00ff00ff;
    word = (100 * word + (word >> 16)) & 0x0000ffff0000ffff;
    found = 100'000'000 * found + static_cast<uint32_t>(10'000 * word + (word >> 32));
    if (at == text.size()) return found > INT64_MAX ? -1 : static_cast<int64_t>(found);
  }
}

// Returns whether a text is an integer from 1 to 99,999,999, which is faster than parsing it.
[[gnu::always_inline]] inline bool is_short_natural(std::string_view text) {
  return text.size() - 1 < 8 && text[0] != '0' &&
         !(first_non_digit(load_prefix(text)) << 8 * (8 - text.size()));
}

// Returns a hash of `bits` bits, as an index into a small table.
[[gnu::always_inline]] inline size_t short_hash(uint64_t word, int bits) {
  return word * 0x9e3779b97f4a7c15 >> (64 - bits);
}

inline uint64_t mix(uint64_t hash, uint64_t item) {
  hash = (std::rotl(hash, 23) + 0x9e3779b97f4a7c15) * 0xbf58476d1ce4e5b9 ^ item;
  hash = (hash ^ hash >> 31) * 0x94d049bb133111eb;
  return hash ^ hash >> 29;
}

[[gnu::always_inline]] inline uint64_t hash_text(std::string_view text) {
  uint64_t hash = text.size();
  for (size_t at = 0; at < text.size(); at += 8)
    hash = mix(hash, load_prefix({text.data() + at, text.size() - at}));
  return hash;
}

// Like `one == other`, without a call of memcmp for short texts.
[[gnu::always_inline]] inline bool equal(std::string_view one, std::string_view other) {
  if (one.size() != other.size()) return false;
  return one.size() - 1 < 8 ? load_prefix(one) == load_prefix(other) : one == other;
}

}  // namespace harness::words
