import { describe, expect, it } from 'vitest'
import { codecOf, type Draft, type Field, type Fields, type Message, type Schema } from '../../../../broker/transport/kafka/schema.ts'
import * as admin from '../../../../broker/transport/kafka/schemas/admin.ts'
import * as data from '../../../../broker/transport/kafka/schemas/data.ts'
import * as groups from '../../../../broker/transport/kafka/schemas/groups.ts'
import * as metadata from '../../../../broker/transport/kafka/schemas/metadata.ts'
import * as transactions from '../../../../broker/transport/kafka/schemas/transactions.ts'
import { WireReader, WireWriter } from '../../../../broker/transport/kafka/wire.ts'
import { fc } from '../../../support/properties.ts'
import { anyMessage } from './any-message.ts'

/** An API version that is newer than any that the node supports. */
const VERSION_MAX = 20

const SCHEMAS = Object.entries<unknown>({ ...admin, ...data, ...groups, ...metadata, ...transactions }).filter(
  (entry): entry is [string, Schema] => typeof entry[1] === 'object',
)

function written<const F extends Fields>(fields: F, version: number, isFlexible: boolean, message: Draft<F>): Buffer {
  const writer = new WireWriter()
  codecOf(fields, version, isFlexible).write(writer, message)
  return Buffer.concat(writer.finish())
}

/** Returns `message` as it is expected after decoding: a records field is written as several buffers, but read as one. */
function asRead(fields: Field, message: unknown): unknown {
  if (message === null) return message
  if (typeof fields === 'string') return fields.startsWith('records') ? Buffer.concat(message as Buffer[]) : message
  if (Array.isArray(fields)) return (message as unknown[]).map((one) => asRead(fields.at(-1) as Field, one))
  return Object.fromEntries(Object.entries(message as object).map(([name, one]) => [name, asRead((fields as Fields)[name] as Field, one)]))
}

describe.each(SCHEMAS)('%s', (_, schema) => {
  it.each(['request', 'response'] as const)('reads the %s that it writes, in every version', async (side) => {
    const fields = schema[side]
    for (let version = 0; version <= VERSION_MAX; version++) {
      const isFlexible = version >= schema.flexible
      await fc.assert(
        fc.property(anyMessage(fields, version), (message) => {
          const reader = new WireReader(written(fields, version, isFlexible, message as Draft<Fields>))
          expect(codecOf(fields, version, isFlexible).read(reader)).toMatchObject(asRead(fields, message) as object)
          expect(reader.bytesLeft).toBe(0)
        }),
        { numRuns: 5 },
      )
    }
  })

  it('never reads past the end of a truncated message, or decodes more than its bytes allow', async () => {
    const version = VERSION_MAX
    await fc.assert(
      fc.property(anyMessage(schema.request, version), fc.nat(), fc.uint8Array({ maxLength: 4 }), (message, cut, noise) => {
        const whole = written(schema.request, version, true, message as Draft<Fields>)
        const at = cut % (whole.length + 1)
        const broken = Buffer.concat([whole.subarray(0, at), noise])
        try {
          codecOf(schema.request, version, true).read(new WireReader(broken))
        } catch (error) {
          expect(error).toMatchObject({ code: 'INVALID_REQUEST' })
        }
      }),
    )
  })
})

describe('a message', () => {
  const FIELDS = {
    id: 'int32',
    late: 'string 2+ = "none"',
    name: 'string? 0-3',
    epoch: 'int64 1+ tag7 = -1',
    hint: { $: '1+ tag2', node: 'int32 = -1' },
    items: ['? 1+', { value: 'int8' }],
  } as const

  it('has the type that its schema defines', () => {
    const read: Message<typeof FIELDS> = { id: 1, late: '', name: null, epoch: 1, hint: { node: 1 }, items: null }
    const least: Draft<typeof FIELDS> = { id: 1 }
    // @ts-expect-error An id is a number.
    const wrong: Draft<typeof FIELDS> = { id: 'a' }
    expect([read, least, wrong]).toHaveLength(3)
  })

  it('uses defaults for omitted fields and for fields that its version lacks', () => {
    expect(codecOf(FIELDS, 0, false).read(new WireReader(written(FIELDS, 0, false, { id: 5, name: 'x', late: 'y' })))).toEqual({
      id: 5,
      late: 'none',
      name: 'x',
      epoch: -1,
      hint: { node: -1 },
      items: null,
    })
  })

  it('sends a tagged field only when it differs from its default', () => {
    expect(written(FIELDS, 5, true, { id: 0, epoch: -1, hint: { node: -1 } }).at(-1)).toBe(0)
    expect(
      written(FIELDS, 5, true, { id: 0, hint: { node: 9 } })
        .subarray(-8)
        .toString('hex'),
    ).toBe('0102050000000900')
  })

  it('skips unknown tagged fields', () => {
    const bytes = Buffer.concat([written({ id: 'int32' }, 5, false, { id: 3 }), Buffer.from([2, 1, 2, 9, 9, 30, 1, 9])])
    expect(codecOf({ id: 'int32' } as const, 5, true).read(new WireReader(bytes))).toEqual({ id: 3 })
  })

  it('is refused when it claims more elements than it has bytes for', () => {
    const bytes = Buffer.from('7fffffff0000000000000000', 'hex')
    expect(() => codecOf({ items: ['int64'] } as const, 0, false).read(new WireReader(bytes))).toThrow(
      /an array of 2147483647 elements does not fit/,
    )
  })

  it('is refused when it has more tagged fields than any client sends, or a longer name', () => {
    const empty = codecOf({} as const, 0, true)
    const tags = Buffer.concat([Buffer.from([0xc1, 0x9a, 0x0c]), Buffer.alloc(400_002)])
    expect(() => empty.read(new WireReader(tags))).toThrow(/more than 200000 elements/)
    const name = Buffer.concat([Buffer.from([0x81, 0x80, 0x02]), Buffer.alloc(32_768), Buffer.from([0])])
    expect(() => codecOf({ name: 'string' } as const, 0, true).read(new WireReader(name))).toThrow(/a string has a length of 32768 bytes/)
  })
})
