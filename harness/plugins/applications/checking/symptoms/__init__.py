"""The client-side checks, one module per symptom. They read the history event `ClientActivity`.

A finding fails the application only with proof: the symptom began with a fault, and lasted while
the database was working (`recovery`) and the application was still running. Weaker evidence is
reported as possible.
"""
