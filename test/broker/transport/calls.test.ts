/** The information that a node has about a gRPC caller. */
import { EventEmitter } from 'node:events'
import * as grpc from '@grpc/grpc-js'
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { GrpcContext } from '../../../broker/transport/grpc/calls.ts'
import { FORWARDED_HEADER } from '../../../protocol/grpc/forwarding.ts'

class Call extends EventEmitter {
  readonly metadata = new grpc.Metadata()
  cancelled = false
  peer = '10.0.0.7:41234'
  readonly getPeer = (): string => this.peer
  readonly getHost = (): string => 'db1:9092'
  readonly getDeadline = (): Date => new Date(5000)
}

function contextOf(call: Call): GrpcContext {
  return new GrpcContext(call, { connectionBudget: (peer: string) => ({ peer }) } as unknown as Broker)
}

it.each([
  ['billing grpc-node-js/1.14.0', 'billing'],
  ['billing worker 3 grpc-python/1.60.0 grpc-c/37.0.0', 'billing worker 3'],
  ['curl/8.5.0', 'curl/8.5.0'],
  ['grpc-node-js/1.14.0', undefined],
  ['', undefined],
])('the user agent %j names the application %j', (userAgent, clientId) => {
  const call = new Call()
  call.metadata.set('user-agent', userAgent)
  expect(contextOf(call).clientId).toBe(clientId)
})

it('a caller without a user agent has no name', () => {
  expect(contextOf(new Call()).clientId).toBeUndefined()
})

it('a caller remains identifiable after its connection is lost', () => {
  const call = new Call()
  const context = contextOf(call)
  call.peer = 'unknown'
  expect(context.budget).toEqual({ peer: '10.0.0.7:41234' })
  expect(context.budget).toBe(context.budget)
})

it('the signal is aborted when the call is cancelled, before or after an operation obtains it', () => {
  const call = new Call()
  const early = contextOf(call)
  expect(early.signal.aborted).toBe(false)
  call.cancelled = true
  call.emit('cancelled')
  expect(early.signal.aborted).toBe(true)
  expect(contextOf(call).signal.aborted).toBe(true)
})

it('reports the dialled address, the deadline and whether the request was forwarded', () => {
  const call = new Call()
  const context = contextOf(call)
  expect(context).toMatchObject({ listener: 'db1:9092', deadlineMs: 5000, isForwarded: false })
  call.metadata.set(FORWARDED_HEADER, '1')
  expect(context.isForwarded).toBe(true)
})
