"""The code in the guide to Django comes from examples/django_shop."""

import re

from support import DJANGO_EXAMPLE, ROOT


def test_the_guide_quotes_the_example():
    blocks = re.findall(
        r"^```python\n# (shop/\S+)\n(.*?)^```", (ROOT / "docs/guide/django.md").read_text(), re.M | re.S
    )
    assert len(blocks) >= 6
    assert [(name, code) for name, code in blocks if code not in (DJANGO_EXAMPLE / name).read_text()] == []
