/** How a secured node handles unauthenticated clients, and that it does not leak user names or secrets. */
import { once } from 'node:events'
import http2 from 'node:http2'
import { afterEach, expect, it } from 'vitest'
import { DescribeClusterRequest, ClusterService, DescribeConfigsRequest } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { silentLog } from '../../../runtime/node.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { ADMIN, AS_ADMIN, guardedNodes, PlainClient, SECRET, showing, tokenOf } from './auth-support.ts'

const plain: PlainClient[] = []
afterEach(() => {
  for (const client of plain.splice(0)) client.close()
})

async function guardedNode(): Promise<{ node: TestNode; client: PlainClient; lines: string[] }> {
  const [node] = (await guardedNodes(1)) as [TestNode]
  const lines: string[] = []
  const write = (event: string, fields: object = {}): void => void lines.push(`${event} ${JSON.stringify(fields, errorsToo)}`)
  node.log = { ...silentLog, debug: write, info: write, warn: write, error: write }
  await node.start()
  const client = new PlainClient(node.address)
  plain.push(client)
  return { node, client, lines }
}

function errorsToo(_: string, value: unknown): unknown {
  return value instanceof Error
    ? Object.fromEntries(Object.getOwnPropertyNames(value).map((name) => [name, value[name as 'message']]))
    : value
}

it('S02 an unauthenticated request is rejected before its body has arrived', async () => {
  const { node } = await guardedNode()
  const session = http2.connect(`http://${node.address}`)
  const stream = session.request({
    ':method': 'POST',
    ':path': '/tidemark.v1.Log/Produce',
    'content-type': 'application/grpc',
    te: 'trailers',
  })
  stream.on('error', () => {})
  // The start of a 4 MiB message whose remainder is never sent.
  stream.write(Buffer.concat([Buffer.from([0, 0, 0x40, 0, 0]), Buffer.alloc(64 * 1024)]))
  const [headers] = (await once(stream, 'response')) as [http2.IncomingHttpHeaders]
  expect(headers['grpc-status']).toBe('16')
  session.destroy()
})

it('S10 an unknown user and a wrong password get the same error', async () => {
  const { client } = await guardedNode()
  const answerTo = async (user: string, password: string): Promise<string> => {
    const authorization = `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
    const answer = client.call(ClusterService.describeCluster, fromPartial(DescribeClusterRequest, {}), { authorization })
    return answer.then(
      () => 'let in',
      ({ code, message }: { code: string; message: string }) => `${code} ${message}`,
    )
  }
  expect(await answerTo(ADMIN.user, 'wrong')).toBe(await answerTo('nobody', 'wrong'))
  expect(await answerTo(ADMIN.user, 'wrong')).toMatch(/^UNAUTHENTICATED/)
})

it('S17 no secret appears in the log, /metrics, /healthz, the described settings or the data directory', async () => {
  const { node, client, lines } = await guardedNode()
  const token = 'tmk_the-secret-of-a-program'
  await client.alterAccess([tokenOf('app', token)])
  const describe = fromPartial(DescribeClusterRequest, {})
  for (const headers of [
    AS_ADMIN,
    showing(token),
    showing(`${token}-mistyped`),
    { authorization: `Basic ${btoa('admin:mistyped-password')}` },
  ])
    await client.call(ClusterService.describeCluster, describe, headers).catch(() => {})
  const settings = fromPartial(DescribeConfigsRequest, { resources: [{ scope: 1 }] })
  const described = JSON.stringify(await client.call(ClusterService.describeConfigs, settings, AS_ADMIN))
  const pages = await Promise.all(
    ['/metrics', '/healthz'].map(async (path) => (await fetch(`http://${node.address}${path}`, { headers: AS_ADMIN })).text()),
  )
  await node.stop()
  const stored = await contentsOf(node, '/tidemark')
  expect(lines.length).toBeGreaterThan(0)
  expect(stored.length).toBeGreaterThan(0)
  for (const secret of [ADMIN.password, SECRET, token, 'mistyped-password', AS_ADMIN.authorization.slice('Basic '.length)])
    for (const [where, text] of Object.entries({ log: lines.join('\n'), settings: described, pages: pages.join('\n'), disk: stored }))
      expect(text.includes(secret), `${secret} in ${where}`).toBe(false)
})

async function contentsOf({ files }: TestNode, path: string): Promise<string> {
  const texts = await Promise.all(
    (await files.list(path)).map(async (name) => {
      const inside = `${path}/${name}`
      if ((await files.stat(inside))?.isDirectory) return contentsOf({ files } as TestNode, inside)
      const handle = await files.open(inside, 'read')
      const bytes = Buffer.alloc((await handle.stat()).sizeBytes)
      await handle.read(bytes, 0, bytes.length, 0)
      await handle.close()
      return bytes.toString('latin1')
    }),
  )
  return texts.join('\n')
}
