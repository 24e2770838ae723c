"""A value that has a schema comes back as it was given, or is refused."""

import dataclasses
import json
from typing import Annotated

import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field, RootModel, SecretStr, field_serializer
from support import TIMEOUT_MS, until_state

from phxqueue import JSON, PhxQueueError
from phxqueue._bodies import choose_codec


class Written(BaseModel):
    currency_code: str = Field("USD", serialization_alias="currencyCode")


class Read(BaseModel):
    dry_run: bool = Field(False, validation_alias=AliasChoices("dryRun", "dry"))
    city: str = Field("", validation_alias=AliasPath("address", "city"))
    street: str = Field("", validation_alias=AliasPath("address", "street"))


@dataclasses.dataclass
class Plain:
    dry_run: Annotated[bool, Field(alias="dryRun")] = False


class ByName(BaseModel):
    model_config = ConfigDict(populate_by_name=True, extra="forbid")
    dry_run: bool = Field(False, validation_alias="dryRun")


class Nested(BaseModel):
    default: dict[str, list[Written]]
    plain: RootModel[Plain]
    parent: "Nested | None" = None


class Token(BaseModel):
    access: SecretStr


class RevealedToken(Token):
    note: str = "**********"

    @field_serializer("access")
    def reveal(self, access):
        return access.get_secret_value()


YEN = Written(currency_code="JPY")
INNER = Nested(default={"a": [YEN]}, plain=Plain(True))


@pytest.mark.parametrize(
    "body",
    [
        YEN,
        Read(dryRun=True, address={"city": "Oslo", "street": "Storgata"}),
        Plain(True),
        ByName(dry_run=True),
        Nested(default={}, plain=Plain(True), parent=INNER),
        RevealedToken(access="abc"),
    ],
    ids=lambda body: type(body).__name__,
)
def test_a_body_keeps_its_values(body):
    codec = choose_codec(JSON, type(body))
    assert codec.decode(codec.encode(body)) == body


def test_a_body_keeps_the_name_that_other_programs_read():
    assert json.loads(choose_codec(JSON, Written).encode(YEN)) == {"currencyCode": "JPY", "currency_code": "JPY"}


def test_a_field_that_is_read_from_a_list_is_refused():
    class First(BaseModel):
        name: str = Field("", validation_alias=AliasPath("names", 0))

    with pytest.raises(ValueError, match="the field name would be lost"):
        choose_codec(JSON, First).encode(First(names=["Ada"]))


def test_a_secret_is_refused_with_a_schema_and_logged_without_one(client, queue, caplog):
    with pytest.raises(PhxQueueError, match=r"invalid_body.*secret as asterisks"):
        client.queue(queue.name, schema=list[Token]).send([Token(access="abc")])
    assert caplog.messages == []
    queue.send({"token": Token(access="abc")})
    assert ["secret as asterisks" in line for line in caplog.messages] == [True]


def test_a_step_keeps_its_values_and_refuses_a_secret(queue):
    def handle(message):
        if message.body == "secret":
            message.step.run("token", lambda: Token(access="abc"), schema=Token)
        return message.step.run("price", lambda: YEN, schema=Written).currency_code

    queue.work(handle, on_error=lambda *_: None)
    assert queue.result(queue.send("alias").id, timeout_ms=TIMEOUT_MS) == "JPY"
    assert "secret as asterisks" in until_state(queue, queue.send("secret"), "dead")["reason"]
