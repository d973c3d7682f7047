"""Runs protoc and Confluent's serializers for compare.ts. Each line of input names a function and its arguments; see peer.ts."""
import json
import os
import sys
import tempfile
from base64 import b64encode
from pathlib import Path
from random import Random

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format
from google.protobuf.message_factory import GetMessageClass
from grpc_tools import protoc
from values import canonical, fill, is_preserved

CONTEXT = SerializationContext('topic', MessageField.VALUE)
CONFIG = {'subject.name.strategy.type': 'TOPIC'}
INCLUDE = Path(protoc.__file__).parent / '_proto'
REGISTRY = SchemaRegistryClient.new_client({'url': 'mock://'})
compiled = {}


def run_protoc(version, files):
    for path in Path().iterdir():
        path.unlink()
    Path('main.proto').write_bytes(files['text'].encode())
    Path('shared.proto').write_bytes(files.get('shared', '').encode())
    stderr = os.dup(2)
    with open('errors', 'wb') as errors:
        os.dup2(errors.fileno(), 2)
        status = protoc.main(['protoc', '-I.', f'-I{INCLUDE}', '--include_imports', '-oset', 'main.proto'])
        os.dup2(stderr, 2)
        os.close(stderr)
    if status != 0:
        return {'errors': [line.split(': ', 1)[-1] for line in Path('errors').read_text().splitlines() if 'warning:' not in line]}
    compiled[version] = descriptor_pb2.FileDescriptorSet.FromString(Path('set').read_bytes()).file
    return {'errors': [], 'descriptor': b64encode(compiled[version][-1].SerializeToString()).decode()}


def class_of(version, name):
    pool = descriptor_pool.DescriptorPool()
    for file in compiled[version]:
        pool.Add(file)
    return GetMessageClass(pool.FindMessageTypeByName(name))


def memory_registry():
    """Empties the client's in-memory registry. A new client would load the CA certificates, which takes longer than a case."""
    REGISTRY._store.clear()
    return REGISTRY


def parse_json(text, message_class):
    value = json.loads(text, parse_int=lambda digits: -0.0 if digits == '-0' else int(digits))
    return json_format.ParseDict(value, message_class(), descriptor_pool=message_class.DESCRIPTOR.file.pool)


def proto_json(message):
    """Returns None if Python cannot restore the message from its own JSON."""
    try:
        text = json_format.MessageToJson(message, indent=None, descriptor_pool=message.DESCRIPTOR.file.pool)
        return text if canonical(parse_json(text, type(message))) == canonical(message) else None
    except Exception:
        return None


def write(seed, name):
    global written
    message_class, random = class_of('writer', name), Random(seed)
    written = [fill(message_class(), random) for _ in range(3)]
    serialize = ProtobufSerializer(message_class, memory_registry(), CONFIG)
    return [{'payload': serialize(message, CONTEXT)[5:].hex(), 'json': proto_json(message)} for message in written]


def read(descriptors, samples):
    registry, references, message_class = memory_registry(), [], type(written[0])
    if 'shared' in descriptors:
        registry.register_schema('shared', Schema(descriptors['shared'], 'PROTOBUF'))
        references = [SchemaReference('shared.proto', 'shared', 1)]
    prefix = registry.register_schema('topic-value', Schema(descriptors['text'], 'PROTOBUF', references)).to_bytes(5, 'big')
    deserialize = ProtobufDeserializer(message_class, CONFIG, registry)

    def parse(sample):
        if 'json' in sample:
            return parse_json(sample['json'], message_class)
        return deserialize(prefix + bytes.fromhex(sample['payload']), CONTEXT)

    return [canonical(parse(sample)) == canonical(written[sample['record']]) for sample in samples]


def read_evolved(rewritten):
    reader = class_of('reader', written[0].DESCRIPTOR.full_name)
    deserialize = ProtobufDeserializer(reader, CONFIG)
    direct = [reader.FromString(canonical(message)) for message in written]
    through_codec = [deserialize(bytes(5) + bytes.fromhex(payload), CONTEXT) for payload in rewritten]
    return [
        all(after.IsInitialized() and is_preserved(before, after) for before, after in zip(written, messages))
        for messages in (direct, through_codec)
    ]


with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    for line in sys.stdin.buffer:
        function, *arguments = json.loads(line)
        try:
            response = {'result': {'compile': run_protoc, 'write': write, 'read': read, 'readEvolved': read_evolved}[function](*arguments)}
        except Exception as error:
            response = {'error': f'{type(error).__name__}: {error}'}
        print(json.dumps(response), flush=True)
