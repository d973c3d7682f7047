/** Sends whose promise the application ignores. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { TidemarkError } from '../../client/index.ts'
import { shareCluster, TOPOLOGIES } from './topologies.ts'

const CHANNEL = 'tracing:tidemark:send:start'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it.each(['plain', 'traced'])('a %s send with a signal is an unhandled rejection, unless the signal has cancelled it', async (name) => {
    const codes: string[] = []
    const onUnhandled = ({ code }: TidemarkError): void => void codes.push(code)
    const onSend = (): void => {}
    process.on('unhandledRejection', onUnhandled)
    if (name === 'traced') subscribe(CHANNEL, onSend)
    onTestFinished(() => {
      process.off('unhandledRejection', onUnhandled)
      unsubscribe(CHANNEL, onSend)
    })
    await shared().createTopic(name, { configs: { 'max.message.bytes': '2000' } })
    const producer = shared().tm.producer()
    const stop = new AbortController()
    const { signal } = stop
    void producer.send('missing', { value: 'x' }, { signal })
    void producer.send(name, { value: 'x'.repeat(9000) }, { signal })
    void producer.send(name, { value: 'x', delay: '1s', deliverAt: 1 }, { signal })
    await producer.flush()
    void producer.send(name, { value: 'cancelled' }, { signal })
    stop.abort()
    await producer.flush()
    await nextTurn()
    expect(codes.sort()).toEqual(['RECORD_TOO_LARGE', 'UNKNOWN_TOPIC', 'USAGE'])
  })
})
