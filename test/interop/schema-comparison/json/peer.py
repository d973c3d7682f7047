"""Answers each line of JSON with a 1 or 0 for each value, or with "refused" for an invalid schema or pattern."""
import decimal
import functools
import json
import re
import sys
import warnings

from jsonschema import Draft7Validator, SchemaError, validators
from referencing import Registry, Resource
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT7

decimal.getcontext().prec = 100
warnings.simplefilter("ignore")


def parse(text, keeps_fraction=False):
    """Parses numbers exactly. jsonschema would not recognize a Decimal as an integer."""

    def number(source):
        value = decimal.Decimal(source)
        if value != int(value):
            return value
        return value if keeps_fraction else int(value)

    return json.loads(text, parse_float=number)


@functools.lru_cache
def checked(text):
    schema = parse(text)
    validator = validators.validator_for(schema, Draft7Validator)
    validator.check_schema(schema)
    return schema, validator


def verdicts(request):
    if "pattern" in request:
        pattern = re.compile(request["pattern"], re.ASCII)
        return [pattern.search(value) is not None for value in request["values"]]
    schema, validator_class = checked(request["text"])
    resources = [(each["name"], Resource.from_contents(checked(each["text"])[0], DRAFT7)) for each in request["dependencies"]]
    validator = validator_class(schema, registry=Registry().with_resources(resources))
    # In draft 4, 1.0 is not an integer.
    is_draft_4 = all("draft-04" in each["text"] for each in [request, *request["dependencies"]])
    return [validator.is_valid(parse(value, is_draft_4)) for value in request["values"]]


for line in sys.stdin:
    try:
        print("".join(str(int(each)) for each in verdicts(json.loads(line))), flush=True)
    except (SchemaError, Unresolvable, re.error):
        print("refused", flush=True)
