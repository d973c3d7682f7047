/** The test program for the RMQ transport of NestJS. See `clients.ts` for its commands. */
import 'reflect-metadata'
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { Controller, Logger, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { ClientProxyFactory, Ctx, EventPattern, MessagePattern, Payload, RpcException, Transport } from '@nestjs/microservices'
import { lastValueFrom, range, toArray } from 'rxjs'

// Standard output is reserved for the results.
Logger.overrideLogger(['error'])

const urls = process.env.AMQP_URLS.split(' ')
const NUMBERS = { queue: 'nestjs.numbers' }

const clientOf = (options) => ClientProxyFactory.create({ transport: Transport.RMQ, options: { urls, ...options } })

/** Starts a microservice with one handler. Calls the decorators as functions, because Node.js does not support their syntax. */
async function serve(options, pattern, handler) {
  class Handlers {
    handle(data, context) {
      return handler(data, context)
    }
  }
  class Application {}
  Payload()(Handlers.prototype, 'handle', 0)
  Ctx()(Handlers.prototype, 'handle', 1)
  pattern(Handlers.prototype, 'handle', Object.getOwnPropertyDescriptor(Handlers.prototype, 'handle'))
  Controller()(Handlers)
  Module({ controllers: [Handlers] })(Application)
  const settings = { transport: Transport.RMQ, options: { urls, ...options } }
  await (await NestFactory.createMicroservice(Application, settings)).listen()
}

async function checkEvent(options, pattern) {
  const { promise, resolve } = Promise.withResolvers()
  await serve({ ...options, urls: urls.toReversed() }, EventPattern(pattern), resolve)
  await lastValueFrom(clientOf(options).emit('order.created', { id: 1 }))
  assert.deepEqual(await promise, { id: 1 })
}

async function check() {
  await checkEvent({ queue: 'nestjs.events' }, 'order.created')
  await checkEvent({ queue: 'nestjs.transient', queueOptions: { durable: false } }, 'order.created')
  console.log('events')
  await checkEvent({ queue: 'nestjs.wildcards', wildcards: true }, 'order.*')
  console.log('wildcards')
  await serve({ queue: 'nestjs.requests', urls: urls.toReversed() }, MessagePattern('count'), (count) => {
    if (count < 0) throw new RpcException('negative')
    return range(1, count)
  })
  const client = clientOf({ queue: 'nestjs.requests' })
  const request = (count) => lastValueFrom(client.send('count', count).pipe(toArray()))
  assert.deepEqual(await Promise.all([1, 2, 3].map(request)), [[1], [1, 2], [1, 2, 3]])
  await assert.rejects(request(-1), { message: 'negative' })
  console.log('request-reply')
  process.exit(0)
}

async function publish() {
  const client = clientOf(NUMBERS)
  for (let number = 0; ; number++) {
    await lastValueFrom(client.emit('number', number)).then(() => console.log(String(number)), console.error)
    await delay(50)
  }
}

function work() {
  return serve({ ...NUMBERS, noAck: false, prefetchCount: 20 }, EventPattern('number'), async (number, context) => {
    await delay(200)
    console.log(String(number))
    context.getChannelRef().ack(context.getMessage())
  })
}

await { check, publish, work }[process.argv[2]]()
