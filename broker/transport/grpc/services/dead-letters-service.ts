/** The `DeadLetters` service for clients, and the `Redrive` service between nodes. */
import { toErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { DeadLettersServer } from '../../../../protocol/gen/tidemark/v1/dead_letters.ts'
import type { RedriveServer } from '../../../../protocol/gen/tidemark/v1/redrive.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { Broker } from '../../../broker.ts'
import { DEAD_LETTER_CHANGE } from '../../../queues/audit-changes.ts'
import { DeadLetterPages } from '../../../queues/dead-letters/pages.ts'
import { moveMessages } from '../../../queues/move-tasks/step.ts'
import { deadLetterPage } from '../../../queues/operations/dead-letters.ts'
import { GrpcContext, handlersFor, unary } from '../calls.ts'
import { decodeChangeRequest, decodeListRequest, encodePage } from './dead-letters-codec.ts'

export function createDeadLettersService(broker: Broker): DeadLettersServer {
  const handle = handlersFor(broker)
  const change = audited(deadLetterPage, DEAD_LETTER_CHANGE)
  return {
    listDeadLetters: handle(decodeListRequest, deadLetterPage, encodePage),
    redriveDeadLetters: handle((message) => decodeChangeRequest('redrive', message), change, encodePage),
    dropDeadLetters: handle((message) => decodeChangeRequest('drop', message), change, encodePage),
  }
}

export function createRedriveService(broker: Broker): RedriveServer {
  const { originals } = DeadLetterPages.of(broker)
  return {
    updateMoveTasks: unary(async (request) => (await broker.lazyMoveTasks.load()).updateLocally(request)),
    moveMessages: unary((request) => broker.lazyQueues.load().then(() => moveMessages(broker, request))),
    inspectOriginals: unary(async (request) => {
      const inspection = await originals.inspect(request)
      return { ...inspection, originals: [...inspection.originals] }
    }),
    appendRedriven: unary(async (request, call) => {
      const result = await originals.append(new GrpcContext(call, broker), request).catch(TidemarkError.from)
      if (typeof result === 'number') return { error: undefined, notWritten: false, baseOffset: result }
      return { error: toErrorDetail(result), notWritten: result.outcome === 'failed' }
    }),
    retryLetters: unary(async (request) => ({ refusals: await broker.retryLetters(request) })),
  }
}
