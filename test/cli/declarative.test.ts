import { mkdtemp, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { useNode } from './node.ts'
import { NO_CONTEXTS, runCli } from './support.ts'

const { cli, env, node } = useNode()

it('reports the problems of the file and those that the cluster finds together, with positions', async () => {
  const file = `topics:
  a: { partitons: 2, replicas: 3 }
schedules:
  s: { cron: 'at noon', to: a, value: 007 }
webhooks:
  w: { topic: a, url: { env: UNSET_URL }, secret: whsec_hunter2 }
`
  const { code, stderr, stdout } = await cli(['apply', '-', '--yes', '-o', 'json'], file)
  expect(code).toBe(2)
  expect(stderr.match(/^<stdin>:\d+:\d+/gm)).toEqual(['2:8', '2:22', '4:8', '4:32', '6:18', '6:43'].map((at) => `<stdin>:${at}`))
  expect(stderr).not.toContain('hunter2')
  expect(JSON.parse(stdout)).toMatchObject({ problems: { length: 6, 0: { file: '<stdin>', line: 2, column: 8 } } })
})

it.each([64 * 2 ** 20 + 1, 640 * 2 ** 20])('refuses a file of %i bytes, and names the limit', async (bytes) => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-apply-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const path = join(directory, 'large.yaml')
  await writeFile(path, 'topics: [large]')
  await truncate(path, bytes)
  const stderr = expect.stringContaining('cannot be read: it is larger than 67108864 bytes')
  expect(await cli(['apply', path, '--yes'])).toMatchObject({ code: 2, stdout: '', stderr })
})

it('apply prints the plan and requires confirmation', async () => {
  const asked = await cli(['apply', '-'], 'topics: [unconfirmed]')
  expect(asked).toMatchObject({ code: 2, stdout: '+ topic unconfirmed\n', stderr: expect.stringContaining('pass --yes') })
  expect(await cli(['diff', '-'], 'topics: [unconfirmed]')).toMatchObject({ code: 11 })
})

it('lists what the file omits without changing the exit status or the JSON, and prunes it after a confirmation', async () => {
  const file = (topic: string, operation: string): string =>
    `topics: { pruned: { ${topic} } }\nacls: [{ user: p, operation: ${operation}, topic: pruned }]`
  await cli(['apply', '-', '--yes'], file('retention: 30d', '[read, write]'))
  const listed = await cli(['diff', '-', '-o', 'json'], file('', 'read'))
  expect([listed.code, JSON.parse(listed.stdout)]).toEqual([0, []])
  expect(listed.stderr).toMatch(/not in the file: topic pruned: retention.ms: 30d\nnot in the file: acl .*write.*\n--prune would remove 2/)
  const stdout = expect.stringMatching(/warning: can delete records older than 7d\n- acl .*write/)
  expect(await cli(['apply', '-', '--prune'], file('', 'read'))).toMatchObject({ code: 2, stdout })
  expect(await cli(['apply', '-', '--prune', '--yes'], file('', 'read'))).toMatchObject({ code: 0, stderr: '2 changes applied\n' })
  const { admin } = await node().connect()
  await admin.rules.remove([{ user: 'p' }])
  await admin.deleteTopic('pruned')
})

it('warns about an unexpanded variable without printing the value, but not about a referenced secret', async () => {
  const headers = `{ a: 'Bearer \${hunter2}', b: { env: VALUE } }`
  const input = `topics: [t]\nwebhooks:\n  w: { topic: t, url: 'https://hooks.invalid/', headers: ${headers} }`
  const { code, stdout, stderr } = await runCli(['diff', '-'], { env: { ...env(), VALUE: `\${hunter2}` }, input })
  expect(code).toBe(11)
  expect(stderr.match(/^warning: .*/gm)).toEqual([expect.stringMatching(/<stdin>:3:\d+: webhooks.w.headers.a: .*not expanded.*env: NAME/)])
  expect(stdout + stderr).not.toContain('hunter2')
})

it('topic create and alter warn about a retention that deletes everything or has no effect', async () => {
  const warned = (text: string): object => ({ code: 0, stderr: expect.stringContaining(`warning: retention.ms=0 ${text}`) })
  expect(await cli(['topic', 'create', 'warned', '-c', 'retention.ms=0'])).toMatchObject(warned('lets every record be deleted at once'))
  expect(await cli(['topic', 'alter', 'warned', '-c', 'cleanup.policy=compact'])).toMatchObject(warned('has no effect'))
  await (await node().connect()).admin.deleteTopic('warned')
})

it('an export that PowerShell has saved recreates the resources in an empty cluster, and contains no secret', async () => {
  const { admin } = await node().connect()
  await admin.apply({
    topics: {
      '0123': { partitions: 2, retention: { age: '1d', bytes: '1GiB' } },
      no: { 'cleanup.policy': '', configs: { preallocate: true } },
    },
    acls: [{ user: '*', operation: 'all', group: 'g.*', host: '127.0.0.1', denied: true }],
    quotas: [{ eachUser: true, clientId: 'größe', consume: 1000 }],
    schedules: {
      text: {
        cron: '0 0 29 2 *',
        to: '0123',
        value: '{ "größe": 1.50 }\r\n',
        headers: [
          ['a', '1'],
          ['a', null],
        ],
        paused: true,
      },
      binary: { cron: '0 0 29 2 *', zone: 'Asia/Tokyo', to: '0123', partition: 1, key: Buffer.from([0xff]), value: null },
    },
    // The topic of this webhook gets no records, so nothing is sent.
    webhooks: { w: { topic: 'no', url: 'https://hooks.invalid/correct-horse-battery', headers: { 'x-key': 'hunter2' }, timeout: '1m' } },
    routes: { r: { from: 'no', to: '0123', filter: 'value.id=12345678901234567890', paused: true } },
  })
  await admin.createTopic('no.w.dead', { configs: { 'max.message.bytes': '64MiB' } })
  await admin.createTopic('no.exam.results')
  const { stdout } = await runCli(['export'], { env: env() })
  expect(stdout).not.toMatch(/hunter2|hooks\.invalid|whsec_|__/)
  expect(stdout).toMatch(/^# Omitted: topic no.w.dead.*\ntopics:[^]*no.exam.results:/)
  await using empty = await startTidemark()
  const secrets = { WEBHOOK_W_URL: 'https://hooks.invalid/correct-horse-battery', WEBHOOK_W_X_KEY: 'hunter2' }
  const input = Buffer.from(`\ufeff${stdout.replaceAll('\n', '\r\n')}`, 'utf16le')
  const options = { env: { ...NO_CONTEXTS, ...secrets, TIDEMARK_BOOTSTRAP: empty.address }, input }
  const applied = await runCli(['apply', '-', '--yes'], options)
  expect(applied).toMatchObject({ code: 0, stderr: '9 changes applied\n' })
  expect(applied.stdout).not.toContain('hunter2')
  expect(await runCli(['diff', '-'], options)).toMatchObject({ code: 0, stdout: '' })
  expect((await (await empty.connect()).admin.export()).configuration).toEqual((await admin.export()).configuration)
})

it('apply lists what was and was not done when a change fails', async () => {
  const { admin } = await node().connect()
  await admin.createTopic('idle')
  // A deleted webhook leaves its queue, and a route cannot take the name of a queue.
  await admin.push.create('taken', { topic: 'idle', url: 'https://hooks.invalid/' })
  await admin.push.delete('taken')
  const file = 'topics: [copy]\nroutes: { taken: { from: idle, to: copy } }\nacls: [{ user: a, operation: read, topic: copy }]'
  const { code, stdout, stderr } = await cli(['apply', '-', '--yes'], file)
  expect(stdout).toMatch(/\napplied: create topic copy\nfailed: create route taken: .*a queue has this name\nskipped: create acl a may/)
  expect(stderr).toContain('apply stopped after 1 of 3 changes')
  expect(code).toBe(1)
})
