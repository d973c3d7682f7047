/** The incremental checksum update, compared with a full computation. */
import { expect, it } from 'vitest'
import { replaceProducerId } from '../../../broker/mirrors/producer-id.ts'
import { AT, MIRRORED_PRODUCER_ID_MIN, readProducerId } from '../../../protocol/records/batch-header.ts'
import { crc32c } from '../../../protocol/records/crc32c.ts'

it.each([61, 62, 115, 1000, 65_586, 5_000_003])('keeps the checksum of a batch of %i bytes valid', (bytes) => {
  const batch = Buffer.alloc(bytes, 'some records')
  batch.writeUInt32BE(crc32c(batch, AT.attributes), AT.crc)
  for (const producerId of [0, 0, 7, MIRRORED_PRODUCER_ID_MIN + 7]) {
    replaceProducerId(batch, producerId)
    expect([readProducerId(batch), batch.readUInt32BE(AT.crc)]).toEqual([producerId, crc32c(batch, AT.attributes)])
  }
})
