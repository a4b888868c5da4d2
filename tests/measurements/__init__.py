import pytest

pytest.register_assert_rewrite(f"{__name__}.data_answers", f"{__name__}.outage_answers")
