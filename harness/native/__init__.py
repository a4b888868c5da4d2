"""The core in C++: the search of checkers, readers of histories, and busy sockets."""
