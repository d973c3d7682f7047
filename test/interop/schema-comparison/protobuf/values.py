"""Generates messages with edge values, and compares messages of two schema versions."""
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

FLOATS = [0.0, -0.0, 0.1, 16777216.0, 1e-45, 3.4e38, float('inf'), float('-inf'), float('nan')]
EDGES = {
    Field.CPPTYPE_BOOL: [False, True],
    Field.CPPTYPE_INT32: [0, 1, -1, 999999999, 2**31 - 1, -2**31],
    Field.CPPTYPE_UINT32: [0, 128, 2**32 - 1],
    Field.CPPTYPE_INT64: [0, -1, 1767225600, -62135596800, 2**53 + 1, 2**63 - 1, -2**63],
    Field.CPPTYPE_UINT64: [0, 1, 2**53 + 1, 2**64 - 1],
    Field.CPPTYPE_FLOAT: FLOATS,
    Field.CPPTYPE_DOUBLE: FLOATS + [5e-324, 2.0**63, 1.7976931348623157e308],
    Field.CPPTYPE_STRING: ['', 'a_b', 'a,b', '7', 'NaN', '__proto__', '$unknown', '$typeName', '\ufeffé🌊', '"\\\n\0'],
}


def is_map(field):
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def fields_of(message):
    descriptor = message.DESCRIPTOR
    return sorted([*descriptor.fields, *descriptor.file.pool.FindAllExtensions(descriptor)], key=lambda field: field.number)


def get(message, field):
    return message.Extensions[field] if field.is_extension else getattr(message, field.name)


def scalar(field, random):
    if field.enum_type is not None:
        is_closed = field.enum_type.is_closed or field.enum_type.name == 'NullValue'
        return random.choice([value.number for value in field.enum_type.values] + ([] if is_closed else [77]))
    return random.choice([b'', b'a', b'\xff\xfe\0'] if field.type == Field.TYPE_BYTES else EDGES[field.cpp_type])


def fill(message, random, depth=0):
    message.SetInParent()
    name = message.DESCRIPTOR.full_name
    if name == 'google.protobuf.Any' and random.random() < 0.5:
        message.Pack(fill(GetMessageClass(message.DESCRIPTOR)(), random, depth + 1))
        return message
    if name == 'google.protobuf.Value':
        message.null_value = 0
    for field in fields_of(message):
        if not field.is_required and random.random() > 0.85 - 0.2 * depth:
            continue
        target = get(message, field)
        for _ in range(random.randint(1, 2) if field.is_repeated else 1):
            if is_map(field):
                key, value = field.message_type.fields
                if value.message_type is None:
                    target[scalar(key, random)] = scalar(value, random)
                else:
                    fill(target[scalar(key, random)], random, depth + 1)
            elif field.message_type is not None:
                fill(target.add() if field.is_repeated else target, random, depth + 1)
            elif field.is_repeated:
                target.append(scalar(field, random))
            elif field.is_extension:
                message.Extensions[field] = scalar(field, random)
            else:
                setattr(message, field.name, scalar(field, random))
    return message


def canonical(message):
    return message.SerializePartialToString(deterministic=True)


def items_of(message, field):
    value = get(message, field)
    if is_map(field):
        return [GetMessageClass(field.message_type).FromString(entry) for entry in entries_of(field, value)]
    return list(value) if field.is_repeated else [value]


def entries_of(field, values):
    for key in values:
        entry = GetMessageClass(field.message_type)(key=key)
        if isinstance(values[key], Message):
            entry.value.CopyFrom(values[key])
        else:
            entry.value = values[key]
        yield canonical(entry)


def is_preserved(written, read):
    """Whether every field that both versions declare has the same value, including defaults."""
    if not isinstance(written, Message):
        return written == read or (written != written and read != read) or (isinstance(written, str) and written.encode() == read)
    if not isinstance(read, Message):
        return isinstance(read, bytes) and canonical(type(written).FromString(read)) == canonical(written)
    counterparts = {field.number: field for field in fields_of(read)}
    present = {field.number for field, _ in written.ListFields()}
    for field in fields_of(written):
        other = counterparts.get(field.number)
        if other is None or (field.number not in present and (other.is_repeated or field.message_type is not None)):
            continue
        before, after = items_of(written, field), items_of(read, other)
        if len(before) != len(after):
            return False
        candidates = [after if is_map(field) else [item] for item in after]
        if not all(any(is_preserved(item, one) for one in among) for item, among in zip(before, candidates)):
            return False
    return True
