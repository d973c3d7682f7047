/** Certificate warnings in the log, `/healthz` and `/metrics`. test/e2e/package.test.ts also runs this file on the oldest supported Node.js. */
import { describe, expect, it } from 'vitest'
import type { TlsSettings } from '../../../broker/config/node-config.ts'
import { createAuthority, type Issued } from '../../../cli/security/certificate-maker.ts'
import { connect } from '../../../client/index.ts'
import { intermediateOf, renewedRoot, withoutUsage } from '../../broker/access/certificate-support.ts'
import { ADMIN, guardedNodes } from '../auth/auth-support.ts'
import { clients, clusterOf, isrOf, numbers, send, startAll, type TestNode, valuesIn } from '../cluster-support.ts'
import { authority, certificate, giveCertificate, page, recordLog, writeFile } from '../tls-support.ts'

const DAY_MS = 86_400_000
const UNUSABLE = 'the certificate in /certs/node.pem cannot be used between nodes'

function root(commonName: string, days: number): Issued {
  return createAuthority({ commonName, days, nowMs: Date.now() })
}

/** Returns a certificate chain: a node certificate that is valid for 25 days, followed by the intermediate CA that issued it. */
function chainOf(intermediate: Issued): Issued {
  const { cert, key } = certificate({ days: 25 }, intermediate)
  return { cert: cert + intermediate.cert, key }
}

function loggedWarnings(log: readonly Record<string, unknown>[]): unknown[] {
  return log.filter(({ event }) => event === 'certificate.warning').map(({ reason }) => reason)
}

async function reportOf(node: TestNode): Promise<{ warnings: string[]; count: number; daysLeft: number }> {
  const { warnings = [] } = JSON.parse((await page(node, '/healthz')).text) as { warnings?: { code: string; message: string }[] }
  const { text } = await page(node, '/metrics')
  const metric = (name: string): number => Number(new RegExp(`^tidemark_node_certificate_${name} (\\S+)$`, 'm').exec(text)?.[1])
  return {
    warnings: warnings.filter(({ code }) => code === 'CERTIFICATE').map(({ message }) => message),
    count: metric('warnings'),
    daysLeft: Math.round(metric('days_left')),
  }
}

async function replaceCertificate(node: TestNode, { cert, key }: Issued): Promise<void> {
  await writeFile(node.files, '/certs/node.pem', cert)
  await writeFile(node.files, '/certs/node.key', key)
}

describe('expiry', () => {
  const expiring = renewedRoot(authority, 3)
  const other = root('clients', 3)
  const own = certificate({ days: 25 })

  it.each<[string, Issued, readonly Issued[], TlsSettings['clientAuth'], number, string[]]>([
    [
      'an expiring intermediate',
      chainOf(intermediateOf(authority, 'issuing', 2)),
      [authority],
      'none',
      2,
      ['the intermediate certificate "CN=issuing" in /certs/node.pem expires in 1 days'],
    ],
    ['an expiring root CA', own, [expiring], 'want', 3, ['the CA certificate "CN=test authority" in /certs/ca.pem expires in 2 days']],
    ['an expiring client CA', own, [authority, other], 'want', 25, ['the CA certificate "CN=clients" in /certs/ca.pem expires in 2 days']],
    ['nothing for an expiring CA that is not in use', own, [other, authority], 'none', 25, []],
    ['nothing for an expiring CA next to its renewal', own, [expiring, authority], 'want', 25, []],
  ])('reports %s at startup', async (_title, issued, trusted, clientAuth, daysLeft, warnings) => {
    const [node] = (await clusterOf(1)) as [TestNode]
    const log = recordLog(node)
    await giveCertificate(node, { clientAuth }, issued)
    await writeFile(node.files, '/certs/ca.pem', trusted.map(({ cert }) => cert).join(''))
    await node.start()
    expect(await reportOf(node)).toEqual({ warnings, count: warnings.length, daysLeft })
    expect(loggedWarnings(log)).toEqual(warnings)
  })

  it('reports an intermediate that expires while the node runs, until the chain is replaced', async () => {
    const [node] = (await clusterOf(1)) as [TestNode]
    const log = recordLog(node)
    await giveCertificate(node, {}, chainOf(intermediateOf(authority, 'issuing', 15)))
    await node.start()
    expect(await reportOf(node)).toEqual({ warnings: [], count: 0, daysLeft: 15 })
    node.aheadMs = 16 * DAY_MS
    const warnings = [expect.stringContaining('the intermediate certificate "CN=issuing" in /certs/node.pem has expired')]
    await expect.poll(() => loggedWarnings(log)).toEqual(warnings)
    expect(await reportOf(node)).toEqual({ warnings, count: 1, daysLeft: -1 })
    node.aheadMs = 0
    await replaceCertificate(node, chainOf(intermediateOf(authority, 'issuing', 28)))
    await expect.poll(() => reportOf(node)).toEqual({ warnings: [], count: 0, daysLeft: 25 })
  })

  it('refuses to start with a malformed certificate after the first one in tls.ca', async () => {
    const [node] = (await clusterOf(1)) as [TestNode]
    await giveCertificate(node)
    await writeFile(node.files, '/certs/ca.pem', `${authority.cert}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n`)
    await expect(node.start()).rejects.toMatchObject({ code: 'INVALID_CONFIG', message: expect.stringContaining('tls.ca: /certs/ca.pem') })
  })
})

describe('a certificate that other nodes reject', () => {
  const serverOnly = withoutUsage(certificate(), authority, 'clientAuth')

  it.each<[string, Issued, string]>([
    ['lacks clientAuth', serverOnly, 'does not allow clientAuth, which tls.client_auth=need requires'],
    ['lacks serverAuth', withoutUsage(certificate(), authority, 'serverAuth'), 'does not allow serverAuth'],
    ['is for another host', certificate({ hosts: ['elsewhere'] }), 'it is not valid for 127.0.0.1'],
    ['lacks its intermediate', certificate({}, intermediateOf(authority, 'issuing', 30)), 'fails with UNABLE_TO_VERIFY_LEAF_SIGNATURE'],
    ['is not valid yet', certificate({ nowMs: Date.now() + DAY_MS }), 'fails with CERT_NOT_YET_VALID'],
  ])('is logged at startup, before the node has a quorum, if it %s', async (_title, issued, problem) => {
    const [node] = (await clusterOf(3)) as [TestNode]
    const log = recordLog(node)
    await giveCertificate(node, { clientAuth: 'need' }, issued)
    const abort = new AbortController()
    const starting = node.start({ signal: abort.signal }).catch(() => {})
    try {
      await expect.poll(() => loggedWarnings(log)).toEqual([expect.stringMatching(`^${UNUSABLE}: .*${problem}`)])
    } finally {
      abort.abort()
      await starting
    }
  })

  it('causes no warning on a single node', async () => {
    const [node] = (await clusterOf(1)) as [TestNode]
    await giveCertificate(node)
    await writeFile(node.files, '/certs/ca.pem', root('clients', 30).cert)
    await node.start()
    expect(await reportOf(node)).toMatchObject({ warnings: [], count: 0 })
  })

  it('causes no warning once its validity period has begun', async () => {
    const nodes = await clusterOf(2)
    // Certificates are backdated by an hour, so this one becomes valid in two seconds.
    const issued = certificate({ nowMs: Date.now() + 3_602_000 })
    for (const node of nodes) await giveCertificate(node, {}, issued)
    await startAll(nodes)
    await expect.poll(() => reportOf(nodes[0] as TestNode)).toMatchObject({ warnings: [], count: 0 })
  })

  it('is reported when a running node reloads it', async () => {
    const nodes = await clusterOf(3)
    const [node] = nodes as [TestNode]
    const log = recordLog(node)
    for (const one of nodes) await giveCertificate(one)
    await startAll(nodes)
    expect(await reportOf(node)).toMatchObject({ warnings: [], count: 0 })
    await writeFile(node.files, '/certs/ca.pem', root('another', 30).cert)
    const warnings = [`${UNUSABLE}: verification against /certs/ca.pem fails with UNABLE_TO_VERIFY_LEAF_SIGNATURE`]
    await expect.poll(() => reportOf(node)).toMatchObject({ warnings, count: 1 })
    expect(loggedWarnings(log)).toEqual(warnings)
  })
})

it('three secured nodes with client_auth=want replicate with certificates that lack clientAuth', async () => {
  const nodes = await guardedNodes(3)
  const logs = nodes.map(recordLog)
  for (const node of nodes) await giveCertificate(node, { clientAuth: 'want' }, withoutUsage(certificate(), authority, 'clientAuth'))
  await startAll(nodes)
  const tm = await connect((nodes[0] as TestNode).address, { tls: { ca: authority.cert }, auth: ADMIN })
  clients.push(tm)
  await tm.admin.createTopic('orders', { partitions: 3, replicas: 3 })
  await send(tm, 'orders', 0, 10)
  expect(await valuesIn(tm, 'orders')).toEqual(numbers(10))
  await expect.poll(() => isrOf(tm, 'orders')).toEqual([3, 3, 3])
  expect(logs.flatMap(loggedWarnings)).toEqual([])
})
