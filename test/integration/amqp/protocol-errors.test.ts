/** Invalid AMQP input gets the protocol's error with the cause, and affects no other connection. */
import { buffer } from 'node:stream/consumers'
import { describe, expect, it } from 'vitest'
import type { FieldTable } from '../../../broker/exchanges/message.ts'
import { encodeProperties } from '../../../broker/exchanges/operations/field-codec.ts'
import { PROTOCOL_HEADER } from '../../../broker/transport/amqp/frames.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo, body, frame, method, PUBLISH, publishHead, RawClient } from './amqp-support.ts'

const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex')
const nested = (depth: number): FieldTable => new Map(depth === 0 ? [] : [['a', { type: 'F', value: nested(depth - 1) }]])
const OPEN = { is: 'channel.open', reserved: '' } as const

const CONNECTION_ERRORS: [string, ...Buffer[]][] = [
  ['501 FRAME_ERROR - a frame does not end with', hex('08 0000 00000000 00')],
  ['501 FRAME_ERROR - a frame of 4294967295 bytes', hex('01 0001 ffffffff')],
  ['501 FRAME_ERROR - the frame type 9', frame(9, hex(''))],
  ['501 FRAME_ERROR - a body exceeds the 3 bytes', publishHead(3), body(2), body(2)],
  ['502 SYNTAX_ERROR - a field needs 8 bytes', frame(1, hex('003c 0050 00'))],
  ['502 SYNTAX_ERROR - the routingKey of basic.publish is not UTF-8', method({ ...PUBLISH, routingKey: '\udcff' })],
  ['502 SYNTAX_ERROR - a table has the unknown field type "?"', publishHead(0, 1, hex('2000 00000003 01 61 3f'))],
  ['502 SYNTAX_ERROR - tables and arrays are nested', publishHead(0, 1, encodeProperties({ headers: nested(100) }))],
  ['503 COMMAND_INVALID - basic.qos-ok is not valid', method({ is: 'basic.qos-ok' })],
  ['503 COMMAND_INVALID - expected connection.close on channel 0', method(PUBLISH, 0)],
  ['504 CHANNEL_ERROR - channel 1 is already open', method(OPEN)],
  ['504 CHANNEL_ERROR - channel 2 is not open', method(PUBLISH, 2)],
  ['505 UNEXPECTED_FRAME - expected a method', body(1)],
  ['505 UNEXPECTED_FRAME - expected a content header', method(PUBLISH), body(1)],
  ['505 UNEXPECTED_FRAME - expected a content body', publishHead(1), method(PUBLISH)],
  ['530 NOT_ALLOWED - channel 2048', method(OPEN, 2048)],
  ['540 NOT_IMPLEMENTED - method 1 of class 99', frame(1, hex('0063 0001'))],
  ['540 NOT_IMPLEMENTED - the immediate flag', method({ ...PUBLISH, immediate: true })],
  ['540 NOT_IMPLEMENTED - a prefetch size', method({ is: 'basic.qos', prefetchSize: 1, prefetchCount: 0, global: false })],
]

const CHANNEL_ERRORS: [string, ...Buffer[]][] = [
  ['406 PRECONDITION_FAILED - a message of 16777217 bytes', publishHead(2 ** 24 + 1), body(100)],
  ['406 PRECONDITION_FAILED - a channel with confirms', method({ is: 'confirm.select', noWait: true }), method({ is: 'tx.select' })],
  ['404 NOT_FOUND - the queue name is empty', method({ is: 'basic.get', reserved: 0, name: '', noAck: true })],
  ['404 NOT_FOUND', method({ is: 'basic.get', reserved: 0, name: 'é'.repeat(127), noAck: true })],
]

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)

  it.each(CONNECTION_ERRORS)('closes only the connection with %s', async (error, ...frames) => {
    const other = await amqpTo(cluster())
    const client = RawClient.open(cluster()).send(...frames)
    expect(await client.error()).toContain(error)
    await expect(client.next('heartbeat')).rejects.toThrow('has ended')
    await other.createChannel()
  })

  it.each(CHANNEL_ERRORS)('closes only the channel with %s', async (error, ...frames) => {
    const client = RawClient.open(cluster()).send(...frames)
    expect(await client.error('channel.close')).toContain(error)
    await client.send(method({ is: 'channel.close-ok' }), method(OPEN), publishHead(0)).next('basic.return')
  })

  it('lets both sides close a channel at the same time', async () => {
    const close = method({ is: 'channel.close', replyCode: 200, replyText: '', classId: 0, methodId: 0 })
    const client = RawClient.open(cluster()).send(publishHead(2 ** 30), close)
    await client.next('channel.close')
    await client.next('channel.close-ok')
    await client.send(method({ is: 'channel.close-ok' }), method(OPEN)).next('channel.open-ok')
  })

  it('requires every step of the handshake', async () => {
    const open = method({ is: 'connection.open', virtualHost: '/', reserved: '', insist: false }, 0)
    expect(await new RawClient(cluster()).send(PROTOCOL_HEADER, open).error()).toMatch(/^503 .*expected connection.start-ok/)
    expect(await new RawClient(cluster()).send(PROTOCOL_HEADER, method(OPEN)).error()).toMatch(/^503 .*during the handshake/)
    expect(await RawClient.open(cluster(), { frameMax: 8 }).error()).toMatch(/^530 .*frame_max is 8/)
  })

  it('responds to AMQP 1.0 with the supported version', async () => {
    expect(await buffer(new RawClient(cluster()).send(Buffer.from('AMQP\x00\x01\x00\x00')).socket)).toEqual(PROTOCOL_HEADER)
  })
})
