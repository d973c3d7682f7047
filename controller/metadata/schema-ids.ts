/**
 * Allocates schema ids. Pure. The highest id is in the metadata, not beside the schemas, so that no id is reused even if `__schemas` loses
 * records or is missing from a restore.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'

/** Clients read an id as a signed 32-bit integer. */
export const SCHEMA_ID_MAX: number = 2 ** 31 - 1

/** More ids than a cluster allocates between two metadata snapshots. */
const MARGIN = 1_000_000

/** 2026-01-01. The seconds since then are valid ids until 2094. */
const ORIGIN_MS = 1_767_225_600_000

export function allocateSchemaId(image: MetadataImage, atLeast: number): Decision<{ readonly id: number }> {
  const id = Math.max(atLeast, image.highestSchemaId + 1)
  if (id > SCHEMA_ID_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `the highest schema id, ${SCHEMA_ID_MAX}, is in use`, { outcome: 'failed' })
  return { records: [{ record: { $case: 'schemaId', value: { highest: id } } }], response: { id } }
}

/**
 * An id above those that a cluster can have allocated after it recorded `highestId`. It depends on the clock, so that two restores of one
 * archive continue at different ids.
 */
export function idAfterLoss(highestId: number, nowMs: number = ORIGIN_MS): number {
  const seconds = Math.max(0, Math.ceil((nowMs - ORIGIN_MS) / 1000))
  const lowest = highestId + MARGIN
  return Math.min(SCHEMA_ID_MAX, seconds > lowest ? seconds : lowest + (seconds % MARGIN))
}
