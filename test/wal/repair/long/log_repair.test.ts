// Tests the correction of flipped bits when a log is opened, with both engines on real files.

