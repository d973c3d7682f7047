/** Encodes and decodes the job options in `__queue_state`. Pure. */
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import {
  type QueueBlockOptions,
  QueueCancellationValue,
  QueueClaimsValue,
  QueueFailureCause,
  QueueHoldsValue,
  QueueKeyHold,
  type QueueRecordKey,
} from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { Block, Job } from './queue-state.ts'
import { CLAIM_BYTES } from '../deduplication/claim-table.ts'
import type { OptionRecord } from './option-state.ts'

type Subject = QueueRecordKey['subject']

const TABLE_SUBJECTS = { dedupe: 'claims', ids: 'idClaims', announced: 'announcedIds' } as const
const SUBJECT_TABLES = { claims: 'dedupe', idClaims: 'ids', announcedIds: 'announced' } as const

/** The flag in a stored priority. */
const AHEAD = 256

export function encodeOptionRecord(record: OptionRecord): { readonly subject: Subject; readonly value: Buffer | null } {
  switch (record.kind) {
    case 'claims':
      return {
        subject: { $case: TABLE_SUBJECTS[record.table], value: record.slot },
        value: record.value && asBuffer(QueueClaimsValue.encode(record.value).finish()),
      }
    case 'holds':
      return {
        subject: { $case: 'holds', value: true },
        value: record.value && asBuffer(QueueHoldsValue.encode({ holds: [...record.value] }).finish()),
      }
    case 'cause':
      return {
        subject: { $case: 'cause', value: record.offset },
        value: record.value && asBuffer(QueueFailureCause.encode(record.value).finish()),
      }
    case 'key-hold':
      return {
        subject: { $case: 'keyHold', value: record.key },
        value: record.value && asBuffer(QueueKeyHold.encode(record.value).finish()),
      }
    case 'cancelled-token':
      return {
        subject: { $case: 'cancelledToken', value: record.token },
        value: record.value && asBuffer(QueueCancellationValue.encode(record.value).finish()),
      }
  }
}

/** Returns undefined if the record is of another kind. */
export function decodeOptionRecord(subject: Subject, value: Buffer | null): OptionRecord | undefined {
  switch (subject?.$case) {
    case 'claims':
    case 'idClaims':
    case 'announcedIds': {
      const page = value && QueueClaimsValue.decode(value)
      if (page !== null && (page.claims.length === 0 || page.claims.length % CLAIM_BYTES !== 0 || subject.value >= 2 ** 31))
        throw new TidemarkError('CORRUPT_LOG', `page ${subject.value} of the deduplication ids is malformed`)
      return { kind: 'claims', table: SUBJECT_TABLES[subject.$case], slot: subject.value, value: page }
    }
    case 'holds':
      return { kind: 'holds', value: value && QueueHoldsValue.decode(value).holds }
    case 'cause':
      return { kind: 'cause', offset: subject.value, value: value && QueueFailureCause.decode(value) }
    case 'keyHold':
      return { kind: 'key-hold', key: subject.value, value: value && QueueKeyHold.decode(value) }
    case 'cancelledToken':
      return { kind: 'cancelled-token', token: subject.value, value: value && QueueCancellationValue.decode(value) }
    default:
      return undefined
  }
}

export function encodeBlockOptions(block: Block): QueueBlockOptions {
  const offsets = [...block.keys()].filter((offset) => block[offset]?.options !== undefined)
  const all = block.map((job) => job?.options).filter((options) => options !== undefined)
  const unlessZeros = (list: number[]): number[] => (list.some(Boolean) ? list : [])
  return {
    offsets,
    tokens: all.map(({ token }) => token).join(),
    expiriesMs: unlessZeros(all.map(({ expiresMs, dropsOverdue }) => (dropsOverdue ? -expiresMs : expiresMs))),
    blockedSinceMs: unlessZeros(all.map(({ blockedSinceMs }) => blockedSinceMs)),
    firstAttempts: unlessZeros(all.map(({ firstAttempt = 0 }) => firstAttempt)),
    priorities: unlessZeros(all.map(({ priority = 0, isAhead }) => priority + (isAhead === true ? AHEAD : 0))),
  }
}

export function addBlockOptions(block: (Job | undefined)[], value: QueueBlockOptions): void {
  const tokens = value.tokens.split(',')
  for (const [index, offset] of value.offsets.entries()) {
    const [job, token, expiryMs] = [block[offset], tokens[index], value.expiriesMs[index] || 0]
    if (job === undefined || token === undefined) throw new TidemarkError('CORRUPT_LOG', `entry ${offset} has incomplete options`)
    const options = { token, expiresMs: Math.abs(expiryMs), dropsOverdue: expiryMs < 0, blockedSinceMs: value.blockedSinceMs[index] || 0 }
    const [firstAttempt, flags = 0] = [value.firstAttempts[index], value.priorities[index]]
    const priority = flags % AHEAD
    const rare = { ...(firstAttempt && { firstAttempt }), ...(priority > 0 && { priority }), ...(flags >= AHEAD && { isAhead: true }) }
    block[offset] = { ...job, options: { ...options, ...rare } }
  }
}
