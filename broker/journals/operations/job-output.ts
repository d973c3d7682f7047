/** Writes and reads the output of jobs. */
import type { ChangeJournalsResponse, ReadJournalsResponse } from '../../../protocol/gen/tidemark/v1/journals.ts'
import type { ReadJobOutputRequest, WriteJobOutputRequest } from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { outputIdOf } from '../../../protocol/journals/entries.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { describePermissions } from '../../queues/operations/job-status.ts'
import { workPermissions } from '../../queues/operations/queues.ts'
import { placeOf } from '../../queues/status/job-queries.ts'
import type { Sent } from '../../records/method.ts'
import type { JobOutput, OutputJournal } from '../job-output.ts'
import { atCoordinator, changeEach, firstOf, type JournalCall, readJournals } from '../journal-requests.ts'
import type { JournalServices } from '../journal-store.ts'

export type JobOutputOperationDeps = JournalServices & { readonly jobOutput: JobOutput }

export async function writeJobOutput(
  context: RequestContext,
  broker: JobOutputOperationDeps,
  request: WriteJobOutputRequest,
): Promise<Sent<ChangeJournalsResponse>> {
  const { group, writes } = request
  const call = await callOf(context, broker, request, workPermissions(request))
  return atCoordinator(call, outputIdOf(firstOf(writes, 'writes').id, group), ['JobOutput/WriteJobOutput', request], () => {
    const overQuota = broker.quotas.refusal(context)
    if (overQuota !== undefined) throw overQuota
    const bytes = writes.reduce((sum, { chunks }) => chunks.reduce((own, { length }) => own + length, sum), 0)
    broker.quotas.count('producer_byte_rate', context, bytes)
    return changeEach(call.store, writes, (write) => broker.jobOutput.write(call.owner, group, write))
  })
}

export async function readJobOutput(
  context: RequestContext,
  broker: JobOutputOperationDeps,
  request: ReadJobOutputRequest,
): Promise<Sent<ReadJournalsResponse>> {
  const { group, maxWaitMs } = request
  const call = await callOf(context, broker, request, describePermissions(request))
  const cursors = request.cursors.map((cursor) => ({ ...cursor, id: outputIdOf(cursor.id, group) }))
  const read = (): Promise<ReadJournalsResponse> => readJournals(call, cursors, maxWaitMs)
  return atCoordinator(call, firstOf(cursors, 'cursors').id, ['JobOutput/ReadJobOutput', request], read, maxWaitMs)
}

async function callOf(
  context: RequestContext,
  broker: JobOutputOperationDeps,
  { topic, group }: { readonly topic: string; readonly group: string },
  permissions: readonly Permission[],
): Promise<JournalCall<OutputJournal>> {
  const store = broker.jobOutput.journals
  broker.checkServing()
  authorize(context.access, permissions)
  const { source: owner } = await placeOf(broker, { topic, group, partition: 0 })
  await store.enable()
  return { context, broker, store, owner, permissions }
}
