/** Dead letters, and the calls between nodes that redrive them. */
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { audited } from '../access/audit/audited.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { DEAD_LETTER_CHANGE } from '../queues/audit-changes.ts'
import { DeadLetterPages } from '../queues/dead-letters/pages.ts'
import { moveMessages } from '../queues/move-tasks/step.ts'
import { deadLetterPage } from '../queues/operations/dead-letters.ts'
import type { MethodTable } from '../records/method.ts'
import { coded } from './coded.ts'
import { decodeChangeRequest, decodeListRequest, encodePage } from './dead-letters-codec.ts'

const change = audited(deadLetterPage, DEAD_LETTER_CHANGE)

export const DEAD_LETTER_METHODS: MethodTable<Broker, 'DeadLetters' | 'Redrive'> = {
  // In the `DeadLetters` methods, the topic permission `read` refers to the dead-letter topic, and `write` to the queue's own topic.
  'DeadLetters/ListDeadLetters': {
    permissions: [group('describe'), topic('read')],
    run: coded(decodeListRequest, deadLetterPage, encodePage),
  },
  'DeadLetters/RedriveDeadLetters': {
    permissions: [group('read'), topic('read'), topic('write')],
    run: coded((message) => decodeChangeRequest('redrive', message), change, encodePage),
  },
  'DeadLetters/DropDeadLetters': {
    permissions: [group('read'), topic('read')],
    run: coded((message) => decodeChangeRequest('drop', message), change, encodePage),
  },
  'Redrive/UpdateMoveTasks': { run: (_, broker, request) => broker.moveTasks.updateLocally(request) },
  'Redrive/MoveMessages': { run: (_, broker, request) => moveMessages(broker, request) },
  'Redrive/InspectOriginals': { run: (_, broker, request) => DeadLetterPages.of(broker).originals.inspect(request) },
  'Redrive/AppendRedriven': {
    run: async (context, broker, request) => {
      const result = await DeadLetterPages.of(broker).originals.append(context, request).catch(TidemarkError.from)
      if (typeof result === 'number') return { error: undefined, notWritten: false, baseOffset: result }
      return { error: toErrorDetail(result), notWritten: result.outcome === 'failed', baseOffset: 0 }
    },
  },
  'Redrive/RetryLetters': { run: async (_, broker, request) => ({ refusals: await broker.retryLetters(request) }) },
}
