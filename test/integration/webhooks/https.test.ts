/** Webhooks to a receiver with TLS. */
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { certificate } from '../tls-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS } from './push-support.ts'

it.for(TOPOLOGIES)('sends records over HTTPS only once the certificate names the host ($name)', async ({ deploy }) => {
  const bodies: string[] = []
  const server = createServer(certificate({ commonName: 'other.test', hosts: ['other.test'] }), (request, response) => {
    void text(request).then((body) => {
      bodies.push(body)
      response.end()
    })
  })
  onTestFinished(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const cluster = await deploy({ settings: ALLOW_RECEIVERS })
  const { push } = cluster.tm.admin
  await cluster.createTopic('orders', { partitions: 1 })
  await push.create('billing', { topic: 'orders', url: `https://127.0.0.1:${(server.address() as AddressInfo).port}/`, backoff: '1h' })
  await cluster.tm.producer().send('orders', { value: 'one' })
  await expect.poll(async () => (await push.describe('billing')).recent[0]?.problem).toContain("does not match certificate's altnames")
  expect(bodies).toEqual([])

  server.setSecureContext(certificate())
  await expect.poll(() => push.resume('billing').then(() => bodies)).toEqual(['one'])
})
