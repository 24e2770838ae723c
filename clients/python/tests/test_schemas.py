"""A value that has a schema comes back as it was given, or is refused."""

import dataclasses
import json
import uuid
from datetime import datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Annotated, Any

import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    Base64Bytes,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    RootModel,
    SecretStr,
    field_serializer,
)
from support import TIMEOUT_MS, until_state
from typing_extensions import TypedDict

from phxqueue import JSON, PhxQueueError
from phxqueue._bodies import choose_codec
from phxqueue._schemas import Converter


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


Cents = Annotated[
    Decimal,
    BeforeValidator(lambda value: Decimal(value) / 100 if isinstance(value, int | str) else value),
    PlainSerializer(lambda value: int(value * 100)),
]
PRICE = Decimal("3.50")
Blank = RootModel[Annotated[int | None, PlainSerializer(lambda _: None)]]
FirstOnly = RootModel[Annotated[list[int], PlainSerializer(lambda each: each[:1])]]


@dataclasses.dataclass
class Payment:
    amount: Cents
    token: Base64Bytes = b"abcd"
    email: Annotated[str, AfterValidator(str.lower)] = ""


class Row(TypedDict):
    amount: Cents


class Charge(BaseModel):
    amount: Cents
    id: uuid.UUID = Field(default_factory=uuid.uuid4)
    cache: int = Field(0, exclude=True)


class Refund(Charge):
    pass


class Folded(tzinfo):
    """A zone in the hour that repeats in autumn."""

    def utcoffset(self, time):
        return timedelta(hours=2 - time.fold)


def sent_as(schema, body):
    codec = choose_codec(JSON, schema)
    return codec.decode(codec.encode(body))


@pytest.mark.parametrize(
    ("schema", "body"),
    [
        (Payment, Payment(PRICE)),
        (Payment, Payment(PRICE, b"\xff")),
        (Row, {"amount": PRICE}),
        (dict[str, list[Cents]], {"prices": [PRICE]}),
        (RootModel[list[Cents]], RootModel[list[Cents]]([PRICE])),
    ],
)
def test_a_body_is_written_by_the_serializers_of_its_schema(schema, body):
    assert sent_as(schema, body) == body


@pytest.mark.parametrize(
    ("schema", "body", "place"),
    [
        (Payment, Payment(Decimal("3.505")), "amount"),
        (list[Blank], [Blank(1)], "0.root"),
        (Charge, {"amount": PRICE}, "amount"),
        (Charge | Refund, Refund(amount=PRICE), "the value"),
        (RootModel[list[Cents]], RootModel[list[Cents]]([Decimal("3.505")]), "root.0"),
        (FirstOnly, FirstOnly([1, 2]), "root"),
    ],
)
def test_a_body_that_would_arrive_with_another_value_is_refused(schema, body, place):
    with pytest.raises(ValueError, match=f"would not read {place} back"):
        sent_as(schema, body)


def test_what_a_schema_converts_or_leaves_out_on_purpose_is_not_refused():
    assert sent_as(Payment, Payment(PRICE, email="Ada@example.com")) == Payment(PRICE, email="ada@example.com")
    assert sent_as(Charge, {"amount": 350}).amount == PRICE
    assert sent_as(Charge, Charge(amount=PRICE, cache=1)).cache == 0
    assert sent_as(dict[str, Any], {"price": PRICE, "by": {1: (2,)}}) == {"price": "3.50", "by": {"1": [2]}}
    assert sent_as(datetime, datetime(2026, 10, 25, 2, 30, tzinfo=Folded(), fold=1)).utcoffset() == timedelta(hours=1)


def test_a_step_records_a_value_that_does_not_match_its_schema():
    assert Converter(Payment).to_jsonable({"other": 1}) == {"other": 1}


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
