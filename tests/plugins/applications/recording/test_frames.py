"""A recording file is read back as it was written, even if it was truncated."""

import io
import random
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.errors import HistoryError
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame

FRAMES = st.builds(
    Frame,
    st.integers(frames.OPENED, frames.LOST),
    st.integers(1, 2**32 - 1),
    st.integers(0, 2**64 - 1),
    st.binary(max_size=60),
)


def written(*each: Frame) -> bytes:
    """Return the bytes of a recording file that contains the given frames."""
    file = io.BytesIO()
    for frame in each:
        frames.write(file, frame)
    return file.getvalue()


@pytest.mark.slow
@given(st.lists(FRAMES, max_size=5), st.data())
def test_a_truncated_file_yields_all_its_complete_frames(tmp_path_factory, each, data):
    content = written(*each)
    length = data.draw(st.integers(0, len(content)))
    path = tmp_path_factory.mktemp("truncated") / "traffic.bin"
    path.write_bytes(content[:length])
    whole = [n for n in range(len(each) + 1) if len(written(*each[:n])) <= length]
    assert list(frames.read(path)) == each[: whole[-1]]


def test_a_frame_longer_than_the_read_chunk_is_read_completely(tmp_path):
    path, long = tmp_path / "traffic.bin", Frame(frames.REPLY, 1, 5, b"x" * 3_000_000)
    each = [Frame(frames.OPENED, 1, 4, b"n1"), long, frames.delivery_frame(1, 6, 1)]
    path.write_bytes(written(*each))
    assert list(frames.read(path)) == each


def test_the_byte_layout_matches_the_recorder():
    assert written(frames.delivery_frame(2, 3, 258)) == (
        b"\x04" + b"\x02\0\0\0" + b"\x03\0\0\0\0\0\0\0" + b"\x04\0\0\0" + b"\x02\x01\0\0"
    )


def test_a_malformed_file_is_rejected_with_the_byte_offset(tmp_path):
    path = tmp_path / "traffic.bin"
    path.write_bytes(written(Frame(frames.OPENED, 1, 4, b"n1")) + b'{"index":0,"time":12345}')
    with pytest.raises(HistoryError, match=re.escape("byte 19 (kind 123)")):
        list(frames.read(path))
    with pytest.raises(HistoryError, match="cannot read"):
        list(frames.read(tmp_path / "none"))


@pytest.mark.parametrize("seed", range(5))
def test_batches_keep_every_frame_at_any_chunk_boundary(tmp_path, monkeypatch, seed) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(frames, "_READ_CHUNK_BYTES", rng.choice([1, 17, 40, 300]))
    written = [
        Frame(kind, connection, time, rng.randbytes(rng.choice([0, 1, 5, 100])))
        for kind, connection, time in (rng.choices([2, 3], k=3) for _ in range(100))
        for _ in range(rng.randrange(1, 6))
    ]
    with (tmp_path / "traffic").open("wb") as file:
        for frame in written:
            frames.write(file, frame)
    assert list(frames.read(tmp_path / "traffic")) == written
