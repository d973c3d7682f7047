import { expect, it } from 'vitest'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { readPlainRecords } from '../../protocol/records/batch-reader.ts'

it('never takes a header name for the similar one of the previous record', () => {
  // The character codes of 'Ã¤' are the UTF-8 bytes of 'ä'.
  const names = ['type', 'type', 'types', 'type', 'typo', '', 'Ã¤', 'ä', 'ä', 'x'.repeat(33), 'x'.repeat(32)]
  const lists = names.map((name) => Array.from({ length: 20 }, () => [name, null] as const))
  const builder = new BatchBuilder()
  for (const headers of lists) builder.append(null, null, 0, headers)
  expect(readPlainRecords(builder.buildSync()).map(({ headers }) => headers)).toEqual(lists)
})
