/** Generates the bytes of a `CallStream` or a `NodeCallStream`, as inputs for the `connection` target. */
import { OpenStream, StreamedCall } from '../../../protocol/gen/tidemark/v1/log.ts'
import { DIRECT_PREFACE, messageFrame } from '../../../protocol/grpc/direct-stream.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { type Chance, pick } from '../../support/random.ts'
import { ALL_CALLS, codecOf } from '../calls.ts'
import { sampleMessage } from '../messages.ts'

/** Each stream supports some of these, and must refuse the others. */
const NAMES = ['AppendToRuns', 'Decide', 'DescribeJobs', 'EndTransaction', 'Produce', 'ReadJobOutput', 'Work']
const CALLS = ALL_CALLS.filter(({ name }) => NAMES.includes(name))
const CALLERS = ['{"isNode":true}', '{"user":"app","host":"127.0.0.1"}', '{"clientId":7}', 'null', '[]', '{', '']

export function callStreamConversation(chance: Chance): Buffer {
  const opening = fromPartial(OpenStream, { method: pick(chance, ['CallStream', 'NodeCallStream']) })
  const calls = Array.from({ length: 1 + Math.floor(chance() * 4) }, () => {
    const method = pick(chance, CALLS)
    return StreamedCall.encode({
      correlationId: pick(chance, [0, 1, 2, Number.MAX_SAFE_INTEGER]),
      path: chance() < 0.2 ? '' : codecOf(method).path,
      cancels: pick(chance, [undefined, 1, 2]),
      request: sampleMessage(method.input, chance),
      caller: Buffer.from(pick(chance, CALLERS)).toString('base64url'),
    })
  })
  const frames = [OpenStream.encode(opening), ...calls].flatMap((writer) => messageFrame((bytes) => bytes, writer.finish()))
  return Buffer.concat([Buffer.from(DIRECT_PREFACE), ...frames])
}
