"""Turns a recorded run into a verdict, a one-line headline and an exit code.

Read `judge` first: its function `judge` calls the steps that decide the verdict, and then those
that word it. Continue in this order:

1. Which checks apply: `requirements`, `selection`.
2. What each result shows: `not_recorded`, `basis`, `occasions`, `clock_exemptions`,
   `unproven_roles`, `blind_spots`, `long_computations`, `repairs`, `unreached_limits`,
   `interrupted_calls`.
3. What failed: `violations`, `failures`, `violation_time`, `serving_roles`.
4. Why it failed, and whether the design allows that: `missing_writes`, `restarts`, `attribution`,
   `expected_loss`.
5. How a violation is explained: `causes`, `origins`, `story`, `story_wording`, `impact`,
   `headline`.
6. What else the outputs state: `principal`, `briefs`, `caveats`, `overlaps`, `limits`.
7. What follows the verdict: `own_result`, `checked_run`, `stored_results`, `baseline`.
"""
