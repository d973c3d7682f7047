/** Encodes and decodes the records of `__queue_state` that hold job outcomes and their index. Pure. */
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import {
  QueueOutcomeState,
  QueueOutcomesValue,
  type QueueRecordKey,
  QueueResultPageValue,
  QueueResultsValue,
} from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { areValidRuns } from './index-page.ts'
import type { JobOutcome, ResultRecord } from './result-state.ts'

type Subject = QueueRecordKey['subject']

const STATES: Readonly<Record<JobOutcome['state'], QueueOutcomeState>> = {
  completed: QueueOutcomeState.COMPLETED,
  failed: QueueOutcomeState.FAILED,
  cancelled: QueueOutcomeState.CANCELLED,
  superseded: QueueOutcomeState.SUPERSEDED,
  duplicate: QueueOutcomeState.DUPLICATE,
  withdrawn: QueueOutcomeState.WITHDRAWN,
}

const NAMES = new Map(Object.entries(STATES).map(([name, state]) => [state, name as JobOutcome['state']]))

export function encodeResultRecord(record: ResultRecord): { readonly subject: Subject; readonly value: Buffer | null } {
  switch (record.kind) {
    case 'results':
      return {
        subject: { $case: 'results', value: true },
        value: record.value && asBuffer(QueueResultsValue.encode({ ...record.value, pending: record.value.pending }).finish()),
      }
    case 'outcomes': {
      const outcomes = record.value?.map((outcome) => ({ ...outcome, state: STATES[outcome.state], result: outcome.result ?? undefined }))
      const value = outcomes === undefined ? null : asBuffer(QueueOutcomesValue.encode({ outcomes }).finish())
      return { subject: { $case: 'outcomes', value: record.slot }, value }
    }
    case 'result-page': {
      const tokens = record.value?.tokens && { ...record.value.tokens, entries: [...record.value.tokens.entries] }
      const page = record.value && { ...record.value, runs: [...record.value.runs], tokens }
      return { subject: { $case: 'resultPage', value: record.page }, value: page && asBuffer(QueueResultPageValue.encode(page).finish()) }
    }
  }
}

/** Returns undefined if the record is of another kind. */
export function decodeResultRecord(subject: Subject, value: Buffer | null): ResultRecord | undefined {
  switch (subject?.$case) {
    case 'results':
      return { kind: 'results', value: value && QueueResultsValue.decode(value) }
    case 'outcomes':
      // Decode a copy, because the results are views of it, and `value` is a view of a much larger read buffer.
      return { kind: 'outcomes', slot: subject.value, value: value && outcomesOf(QueueOutcomesValue.decode(Buffer.from(value))) }
    case 'resultPage': {
      const page = value && QueueResultPageValue.decode(value)
      if (page !== null && !areValidRuns(page.runs))
        throw new TidemarkError('CORRUPT_LOG', `page ${subject.value} of the result index is malformed`)
      const tokens = page?.tokens && { ...page.tokens, entries: Uint32Array.from(page.tokens.entries) }
      return { kind: 'result-page', page: subject.value, value: page && { ...page, runs: Float64Array.from(page.runs), tokens } }
    }
    default:
      return undefined
  }
}

function outcomesOf({ outcomes }: QueueOutcomesValue): JobOutcome[] {
  return outcomes.map((outcome) => {
    const state = NAMES.get(outcome.state)
    if (state === undefined) throw new TidemarkError('CORRUPT_LOG', `the outcome of job ${outcome.offset} is unknown to this version`)
    return { ...outcome, state, result: outcome.result ?? null }
  })
}
