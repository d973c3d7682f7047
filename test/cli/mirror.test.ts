import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ADMIN } from '../integration/auth/auth-support.ts'
import { mirrorPair } from '../integration/mirrors/support.ts'
import { authority } from '../integration/tls-support.ts'
import { SECURED_CLUSTER } from '../integration/topologies.ts'
import { NO_CONTEXTS, runCli } from './support.ts'

it('`tidemark mirror` manages a mirror between secured clusters, and never prints its password', { timeout: 120_000 }, async () => {
  const [source, target] = await Promise.all([SECURED_CLUSTER.deploy(), SECURED_CLUSTER.deploy()])
  const { mirrors, write, untilCopied } = await mirrorPair(source, target, 'orders')
  const untilPartition = (expected: object) => expect.poll(() => mirrors.describe('prod')).toMatchObject({ partitions: [expected] })
  await write('a', 'b')
  await source.tm.admin.users.setPassword('shop', 'a secret of the shop')
  await source.untilInSync()
  const cwd = mkdtempSync(join(tmpdir(), 'tidemark-mirror-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const properties = `bootstrap.servers=${source.entry.address}
    security.protocol=SASL_SSL
    ssl.truststore.location=ca
    sasl.mechanism=PLAIN
    sasl.jaas.config=PlainLoginModule required username="${ADMIN.user}" password="${ADMIN.password}";`
  for (const [name, text] of Object.entries({ properties, ca: authority.cert, password: ADMIN.password }))
    writeFileSync(join(cwd, name), text)
  const run = async (line: string, status = 0): Promise<string> => {
    const { code, stdout, stderr } = await runCli(line.split(' '), {
      cwd,
      env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: target.entry.address, TIDEMARK_TLS_CA: 'ca', TIDEMARK_TOKEN: target.user?.token ?? '' },
    })
    expect(code, stderr).toBe(status)
    expect(stdout + stderr).not.toContain(ADMIN.password)
    return stdout + stderr
  }

  const create = 'mirror create prod --client-config properties'
  expect(await run(`${create} --dry-run --topics none`, 1)).toContain('no topic of the source matches')
  expect(await run(`${create} --exclude-topics a,b`, 2)).toContain('separate names with |')
  expect(await run(`${create} --quotas --retention 30d`)).toMatch(/orders +1 +2 [^]*users to create +.*shop/)
  await untilCopied()
  const credentials = `--source-tls-ca ca --source-user ${ADMIN.user} --source-password-file password`
  await run(`mirror update prod --from ${source.entry.address} ${credentials} --throttle 1MiB`)
  expect(await run('mirror update prod --retention 1d', 2)).toContain('can delete records')
  expect(await run('mirror show prod')).toMatch(/SCRAM-SHA-512[^]*quotas +yes[^]*1MiB\/s[^]*orders +0 +copying/)
  expect(await run('mirror verify prod')).toContain('the copied records match')
  await run('mirror pause prod')
  expect(JSON.parse(await run('mirror list -o json'))).toMatchObject([{ name: 'prod', state: 'paused' }])
  expect(await run('mirror promote prod --yes', 4)).toContain('it is paused')
  expect.soft(await run('mirror show prod')).toMatch(/orders +0 +paused/)
  expect.soft(await run('mirror update prod --source-password-file password', 2)).toContain('all TLS and SASL options')
  await write('c')
  await source.tm.admin.deleteRecords('orders', 0, 3)
  await run('mirror resume prod')
  await untilPartition({ state: 'blocked' })
  expect.soft(await run('mirror verify prod')).toMatch(/orders-0 is blocked.*--skip-missing/)
  expect.soft(await run('mirror resume prod --skip-missing', 2)).toContain('orders-0: the source deleted offsets 2 to 2')
  await write('d')
  await mirrors.resume('prod', { skipMissing: true })
  await untilPartition({ endOffset: 4n, lag: 0 })

  await source.tm.admin.deleteTopic('orders')
  await expect.poll(async () => (await mirrors.verify('prod')).differences).toHaveLength(1)
  await run('mirror verify prod', 11)
  await untilPartition({ error: expect.any(String) })
  expect.soft(await run('mirror list')).toMatch(/retrying +unknown/)
  expect(await run('mirror promote prod --force', 2)).toMatch(/orders +0 +retrying +4 +unknown [^]*are lost here[^]*pass --yes/)
  expect(await run('mirror promote prod --force --topic orders --yes')).toMatch(/last record\norders +0 +4 +\d{4}-/)
  expect(await run('mirror show prod')).toMatch(/orders +0 +promoted +4[ -]*\n/)
  expect(await run('mirror list')).toMatch(/prod .* all topics promoted/)
  await run('mirror delete prod --yes')
  await run('mirror show prod', 3)
})
