/** Fuzz target for gRPC server reflection requests, as sent by tools such as grpcurl. */
import { reflect } from '../../../broker/transport/grpc/services/reflection-service.ts'
import { DESCRIPTORS } from '../../../protocol/gen/descriptors.ts'
import { ServerReflectionRequest, ServerReflectionResponse } from '../../../protocol/gen/grpc/reflection/v1/reflection.ts'
import { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { messageOf, sampleMessage, sampleMessages, type Vocabulary } from '../messages.ts'
import { isProtobufError, isTypedError, type Target } from '../target.ts'

const REQUEST = 'grpc.reflection.v1.ServerReflectionRequest'

const WORDS: Vocabulary = {
  texts: [
    '',
    'tidemark/v1/log.proto',
    'tidemark.v1.Log',
    'tidemark.v1.Log.Fetch',
    'tidemark.v1.Quorum',
    '.',
    'constructor',
    'x'.repeat(300),
  ],
  bytes: [],
}

// The first request parses the descriptors, which must not count as the memory of an input.
reflect(new ApiDescriptors(), { host: '', messageRequest: undefined })

export const reflectionTargets: readonly Target[] = [
  {
    name: 'reflection',
    what: 'a server reflection request (reflect)',
    seeds: (seed) => sampleMessages(REQUEST, seed, 60, WORDS),
    fresh: (chance) => sampleMessage(messageOf(REQUEST), chance, WORDS),
    // Allow extra memory, because a response may contain all protobuf descriptors.
    outputBytesMax: DESCRIPTORS.length,
    weight: 0.3,
    isTyped: (error) => isTypedError(error) || isProtobufError(error),
    run: (input) => void ServerReflectionResponse.encode(reflect(new ApiDescriptors(), ServerReflectionRequest.decode(input))).finish(),
  },
]
