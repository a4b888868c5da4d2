"""The names of the files by which programs trust a run's CA.

They are separate from `certificates`, whose imports take 0.1 s of CPU and are needed only for TLS.
"""

from typing import Final

CA: Final = "ca.pem"
BUNDLE: Final = "bundle.pem"  # the CA and the system's trusted certificates
