"""Redis's 52-bit geohashes, and distances on the earth.

The bits of latitude and longitude are interleaved, so positions with a common prefix are close to
each other. A score is a double, which holds 52 bits exactly. That leaves 26 bits per coordinate, so
a decoded position can be off by some decimetres. Latitudes range to about 85 degrees, as in the
Mercator projection; `to_base32` returns the standard geohash, whose latitudes range to 90.
"""

import math
from typing import Final

LONGITUDE_MAX: Final = 180.0
LATITUDE_MAX: Final = 85.05112878  # the latitude limit of the Web Mercator projection
EARTH_RADIUS_M: Final = 6372797.560856
BITS_PER_COORDINATE: Final = 26
_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"


def _spread_bits(bits: int) -> int:
    """Insert a zero after every bit of a 32-bit number."""
    bits = (bits | bits << 16) & 0x0000FFFF0000FFFF
    bits = (bits | bits << 8) & 0x00FF00FF00FF00FF
    bits = (bits | bits << 4) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | bits << 2) & 0x3333333333333333
    return (bits | bits << 1) & 0x5555555555555555


def _gather_even_bits(bits: int) -> int:
    """Extract the even bits of a 64-bit number; the inverse of `_spread_bits`."""
    bits &= 0x5555555555555555
    bits = (bits | bits >> 1) & 0x3333333333333333
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | bits >> 4) & 0x00FF00FF00FF00FF
    bits = (bits | bits >> 8) & 0x0000FFFF0000FFFF
    return (bits | bits >> 16) & 0x00000000FFFFFFFF


def encode(longitude: float, latitude: float, latitude_max: float = LATITUDE_MAX) -> int:
    """Return the geohash of a position: latitude in the even bits, longitude in the odd bits."""
    across = (longitude + LONGITUDE_MAX) / (2 * LONGITUDE_MAX)
    up = (latitude + latitude_max) / (2 * latitude_max)
    scale = 1 << BITS_PER_COORDINATE
    return (
        _spread_bits(int(up * scale) & 0xFFFFFFFF)
        | _spread_bits(int(across * scale) & 0xFFFFFFFF) << 1
    )


def decode(number: int) -> tuple[float, float]:
    """Return the (longitude, latitude) of the centre of a geohash's box."""
    up, across = _gather_even_bits(number), _gather_even_bits(number >> 1)
    scale = float(1 << BITS_PER_COORDINATE)
    low = -LATITUDE_MAX + up / scale * (2 * LATITUDE_MAX)
    high = -LATITUDE_MAX + (up + 1) / scale * (2 * LATITUDE_MAX)
    left = -LONGITUDE_MAX + across / scale * (2 * LONGITUDE_MAX)
    right = -LONGITUDE_MAX + (across + 1) / scale * (2 * LONGITUDE_MAX)
    longitude = max(-LONGITUDE_MAX, min((left + right) / 2, LONGITUDE_MAX))
    return longitude, max(-LATITUDE_MAX, min((low + high) / 2, LATITUDE_MAX))


def from_score(score: float) -> int:
    """Convert a sorted set's score to a geohash, like a C cast to a 64-bit integer."""
    if not math.isfinite(score):
        return 0 if score > 0 else 1 << 63
    return int(score) & 0xFFFFFFFFFFFFFFFF


def to_base32(number: int) -> bytes:
    """Return the standard geohash of 11 characters, whose latitudes range to 90 degrees."""
    longitude, latitude = decode(number)
    bits = encode(longitude, latitude, 90.0)
    # 52 bits fill only ten characters. As in Redis, the eleventh is always `0`.
    digits = [bits >> (52 - 5 * (i + 1)) & 31 for i in range(10)]
    return bytes(_ALPHABET[digit] for digit in [*digits, 0])


def latitude_distance(one: float, other: float) -> float:
    return EARTH_RADIUS_M * abs(math.radians(other) - math.radians(one))


def distance(
    longitude: float, latitude: float, other_longitude: float, other_latitude: float
) -> float:
    """Return the distance of two positions in metres, on a sphere (the haversine formula)."""
    lon1, lon2 = math.radians(longitude), math.radians(other_longitude)
    v = math.sin((lon2 - lon1) / 2)
    if v == 0.0:
        return latitude_distance(latitude, other_latitude)
    lat1, lat2 = math.radians(latitude), math.radians(other_latitude)
    u = math.sin((lat2 - lat1) / 2)
    return (
        2.0 * EARTH_RADIUS_M * math.asin(math.sqrt(u * u + math.cos(lat1) * math.cos(lat2) * v * v))
    )


def covering_ranges(
    longitude: float, latitude: float, east_m: float, north_m: float
) -> list[tuple[int, int]]:
    """Return ascending, half-open ranges of geohashes that cover a box, or a circle within it.

    The box extends `east_m` and `north_m` metres to both sides of the position.
    """
    north = min(180.0, math.degrees(north_m / EARTH_RADIUS_M))
    # A distance spans the most degrees of longitude at the edge that is nearest to a pole.
    narrowing = math.cos(math.radians(min(LATITUDE_MAX, abs(latitude) + north)))
    sine = math.sin(min(math.pi, east_m / EARTH_RADIUS_M) / 2) / narrowing
    east = math.degrees(2 * math.asin(min(1.0, sine)))
    scale = 1 << BITS_PER_COORDINATE

    def cells(centre: float, reach: float, maximum: float) -> tuple[int, int]:
        low, high = ((centre + side + maximum) / (2 * maximum) * scale for side in (-reach, reach))
        return math.floor(low) - 1, math.ceil(high)  # with a margin for rounding errors

    left, right = cells(longitude, east, LONGITUDE_MAX)
    bottom, top = cells(latitude, north, LATITUDE_MAX)
    # Use cells so coarse that at most five span each side. Longitudes wrap around.
    shift = max(right - left, top - bottom, 2).bit_length() - 2
    prefixes = {
        _spread_bits(up) | _spread_bits(across % (scale >> shift)) << 1
        for up in range(max(0, bottom) >> shift, (min(scale - 1, top) >> shift) + 1)
        for across in range(left >> shift, (right >> shift) + 1)
    }
    return [(prefix << 2 * shift, prefix + 1 << 2 * shift) for prefix in sorted(prefixes)]
