/** Sends whose promise the application ignores. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import { captureWarnings } from '../../support/warnings.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'

const CHANNEL = 'tracing:tidemark:send:start'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it.each(['plain', 'traced'])('a %s send with a signal is reported as a warning, unless it is awaited', async (name) => {
    const warnings = captureWarnings()
    const onSend = (): void => {}
    if (name === 'traced') subscribe(CHANNEL, onSend)
    onTestFinished(() => void unsubscribe(CHANNEL, onSend))
    await shared().createTopic(name, { configs: { 'max.message.bytes': '2000' } })
    const producer = shared().tm.producer()
    const stop = new AbortController()
    const { signal } = stop
    void producer.send(`missing-${name}`, { value: 'x' }, { signal })
    void producer.send(name, { value: 'x'.repeat(9000) }, { signal })
    void producer.send(name, { value: 'x', delay: '1s', deliverAt: 1 }, { signal })
    await expect(producer.send('awaited', { value: 'x' }, { signal })).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    await producer.flush()
    void producer.send(name, { value: 'cancelled' }, { signal })
    stop.abort()
    await producer.flush()
    await nextTurn()
    const codes = warnings.map((text) => /unawaited send has failed.*\((\w+)\)/.exec(text)?.[1] ?? text)
    expect(codes.sort()).toEqual(['CANCELLED', 'RECORD_TOO_LARGE', 'UNKNOWN_TOPIC', 'USAGE'])
  })
})
