"""The test suite; README.md says where a new test belongs."""
