/** Dead letters, and the calls between nodes that redrive them. */
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { deadLetterChange } from '../queues/audit-changes.ts'
import { moveMessages } from '../queues/move-tasks/step.ts'
import { dropDeadLetters, listDeadLetters, redriveDeadLetters } from '../queues/operations/dead-letters.ts'
import type { MethodTable } from '../records/method.ts'

export const DEAD_LETTER_METHODS: MethodTable<Broker, 'DeadLetters' | 'Redrive'> = {
  // In the `DeadLetters` methods, the topic permission `read` refers to the dead-letter topic, and `write` to the queue's own topic.
  'DeadLetters/ListDeadLetters': { permissions: [group('describe'), topic('read')], run: listDeadLetters },
  'DeadLetters/RedriveDeadLetters': {
    permissions: [group('read'), topic('read'), topic('write')],
    audit: deadLetterChange('redrive'),
    run: redriveDeadLetters,
  },
  'DeadLetters/DropDeadLetters': { permissions: [group('read'), topic('read')], audit: deadLetterChange('drop'), run: dropDeadLetters },
  'Redrive/UpdateMoveTasks': { kind: 'idempotent', run: (_, broker, request) => broker.moveTasks.updateLocally(request) },
  'Redrive/MoveMessages': { kind: 'idempotent', run: (_, broker, request) => moveMessages(broker, request) },
  'Redrive/InspectOriginals': { kind: 'read', run: (_, broker, request) => broker.deadLetters.originals.inspect(request) },
  'Redrive/AppendRedriven': {
    run: async (context, broker, request) => {
      const result = await broker.deadLetters.originals.append(context, request).catch(TidemarkError.from)
      if (typeof result === 'number') return { error: undefined, notWritten: false, baseOffset: result }
      return { error: toErrorDetail(result), notWritten: result.outcome === 'failed', baseOffset: 0 }
    },
  },
  'Redrive/RetryLetters': {
    kind: 'idempotent',
    run: async (_, broker, request) => ({ refusals: await broker.deadLetters.retry(request) }),
  },
}
