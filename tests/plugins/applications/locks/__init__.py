"""Tests of the check `two-holders`, with scripted recordings and with real lock programs."""
