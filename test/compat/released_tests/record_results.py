"""A plugin for pytest that appends each `Result` of verdict.ts to the file RESULTS_FILE, as a line of JSON."""

import json
import os

PATH = os.environ["RESULTS_FILE"]


def pytest_runtest_logreport(report):
    if report.when == "call" or not report.passed:
        result = {"test": report.nodeid.replace("::", ": ", 1), "outcome": report.outcome}
        with open(PATH, "a") as file:
            print(json.dumps({**result, "details": report.longreprtext}), file=file)
