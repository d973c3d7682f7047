/** Unmodified stompjs in Chromium. */
import { createRequire } from 'node:module'
import type * as stompjs from '@stomp/stompjs'
import { expect, it } from 'vitest'
import { openBrowser } from '../../support/browser.ts'
import { channelTo, drain } from '../amqp/channel-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

declare const StompJs: typeof stompjs

/** Runs in the page. */
async function converse(config: { brokerURL: string; connectHeaders: Record<string, string> }): Promise<unknown[]> {
  const client = new StompJs.Client({ ...config, splitLargeFrames: true, heartbeatIncoming: 0, heartbeatOutgoing: 0 })
  const received: unknown[] = []
  await new Promise((resolve, reject) => {
    const receive = (message: stompjs.IMessage): void => {
      const { headers, binaryBody } = message
      message.ack()
      if (received.push([headers['note'], binaryBody.length, binaryBody.at(-1)]) === 2)
        client.publish({ destination: '/queue/results', body: 'done', headers: { receipt: 'last' } })
    }
    client.onStompError = ({ body }) => reject(new Error(body))
    client.onConnect = () => {
      client.watchForReceipt('last', resolve)
      client.subscribe('/topic/chat.*', receive, { ack: 'client', 'prefetch-count': '1' })
      client.publish({ destination: '/topic/chat.a', body: 'é'.repeat(50_000), headers: { note: 'a:b\né' } })
      client.publish({ destination: '/topic/chat.b', binaryBody: Uint8Array.of(0, 255), headers: { note: 'binary' } })
    }
    client.activate()
  })
  await client.deactivate()
  return received
}

it.for(TOPOLOGIES)('$name: a page subscribes, publishes and acknowledges', async ({ deploy }, context) => {
  await using browser = await openBrowser()
  if (browser === undefined) return context.skip('needs Chromium')
  const cluster = await deploy()
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  await page.goto(cluster.url('/livez'))
  await page.addScriptTag({ path: createRequire(import.meta.url).resolve('@stomp/stompjs') })
  const config = {
    brokerURL: cluster.url('/ws').replace('http', 'ws'),
    connectHeaders: { login: 'token', passcode: cluster.user?.token ?? '' },
  }
  expect(await page.evaluate(converse, config)).toEqual([
    ['a:b\né', 100_000, 0xa9],
    ['binary', 2, 255],
  ])
  expect(await drain(await channelTo(cluster), 'results')).toEqual(['done'])
})
