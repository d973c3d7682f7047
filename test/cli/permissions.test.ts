/** The CLI commands for users, tokens and ACLs. */
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { freePort } from '../support/node-process.ts'
import { canRun } from '../support/commands.ts'
import { type CliOptions, type Finished, finished, NO_CONTEXTS, runCli, startCli, untilPrinted } from './support.ts'

const directory = mkdtempSync(join(tmpdir(), 'tidemark-rights-'))
const file = (name: string, content?: string | Buffer): string => {
  const path = join(directory, name)
  if (content !== undefined) writeFileSync(path, content)
  return path
}
const ADMIN = ['--user', 'admin', '--password-file', file('admin.pw', 'of the admin\n')]

let node: ReturnType<typeof startCli>
let address = ''

beforeAll(async () => {
  address = `127.0.0.1:${await freePort()}`
  const settings = ['--set', 'auth.mode=required', '--set', `auth.admin_password_file=${file('admin.pw')}`]
  node = startCli(['serve', '--listen', address, '--data-dir', join(directory, 'data'), ...settings], { env: NO_CONTEXTS })
  await untilPrinted(node, /node\.started/)
  expect(await as(ADMIN, 'topic create orders.eu')).toMatchObject({ code: 0 })
}, 60_000)

afterAll(async () => {
  const end = finished(node)
  node.kill('SIGTERM')
  await end
  rmSync(directory, { recursive: true, force: true })
})

function as(login: readonly string[], args: string | readonly string[], { env, ...options }: CliOptions = {}): Promise<Finished> {
  const words = typeof args === 'string' ? args.split(' ') : args
  return runCli([...words, ...login], { env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: address, ...env }, ...options })
}

describe('tidemark user', () => {
  it.each([
    ['a pipe', ['--password-stdin'], { input: 'p w\n' }],
    ['a file with a BOM and CRLF', ['--new-password-file', file('bom', '\uFEFFp w\r\n')], {}],
    ['a file in UTF-16', ['--new-password-file', file('utf16', Buffer.from('\uFEFFp w\r\n', 'utf16le'))], {}],
    ['the environment', [], { env: { TIDEMARK_NEW_PASSWORD: 'p w' } }],
  ])('reads a password from %s', async (_, from, options: CliOptions) => {
    expect(await as(ADMIN, ['user', 'create', 'app', ...from], options)).toMatchObject({
      code: 0,
      stderr: 'user app created\n',
      stdout: '',
    })
    expect(await as(['--user', 'app'], 'topic list', { env: { TIDEMARK_PASSWORD: 'p w' } })).toMatchObject({ code: 0 })
    expect(await as(ADMIN, 'user delete app --yes')).toMatchObject({ code: 0 })
  })

  it('uses --password-file as the new password when it cannot be the password for authentication', async () => {
    const env = { TIDEMARK_USER: 'admin', TIDEMARK_PASSWORD: 'of the admin' }
    const created = await as([], ['user', 'create', 'second', '--password-file', file('second.pw', 'second')], { env })
    expect(created).toMatchObject({ code: 0 })
    expect(await as(['--user', 'second', '--password-file', file('second.pw')], 'topic list')).toMatchObject({ code: 0 })
    expect(await as(['--password-file', file('second.pw')], 'topic list')).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('so it requires --user'),
    })
  })

  it.each([
    ['two\nlines', 'has more than one line'],
    ['', 'is empty'],
    [Buffer.from('caf\xe9', 'latin1'), 'is not UTF-8 in line 1'],
    ['x'.repeat(20_000), 'is too long'],
  ])('rejects an invalid password without printing it: %.10s', async (input, problem) => {
    const { code, stderr } = await as(ADMIN, 'user create bad --password-stdin', { input })
    expect([code, stderr]).toEqual([2, expect.stringContaining(`standard input ${problem}`)])
    if (input !== '') expect(stderr).not.toContain(String(input).slice(0, 3))
  })

  it('prompts for a password on a terminal without echoing it', async (context) => {
    if (!canRun('script', '--version')) context.skip('there is no `script` here to make a terminal')
    const command = `"${process.execPath}" cli/tidemark.mjs topic list --bootstrap ${address} --user admin`
    const { spawn } = await import('node:child_process')
    const terminal = spawn('script', ['-qec', command, '/dev/null'], { env: { ...process.env, ...NO_CONTEXTS } })
    const end = finished(terminal)
    await untilPrinted(terminal, /password for admin:/)
    terminal.stdin.write('of the admin\r')
    const { stdout } = await end
    expect(stdout).toContain('orders.eu')
    expect(stdout).not.toContain('of the admin')
  })
})

describe('tidemark token', () => {
  it('prints only the token, which authenticates until it is deleted', async () => {
    const { stdout, stderr } = await as(ADMIN, 'token create ci --name deploy --expires 90d')
    expect(stdout).toMatch(/^tmk_[\w-]{43}\n$/)
    expect(stderr).toContain('it cannot be shown again')
    const login = ['--token-file', file('token', stdout)]
    expect(await as(login, 'topic list')).toMatchObject({ code: 0 })
    expect(await as([], 'topic list', { env: { TIDEMARK_TOKEN: stdout.trim() } })).toMatchObject({ code: 0 })
    const [listed] = JSON.parse((await as(ADMIN, 'token list ci -o json')).stdout) as [Record<string, number>]
    expect(listed).toMatchObject({ user: 'ci', name: 'deploy' })
    expect(await as(ADMIN, 'token delete ci deploy')).toMatchObject({ code: 0 })
    expect((await as(login, 'topic list')).stderr).toContain('unknown token')
  })

  it('prints an access key as environment variables, and lists it without its id', async () => {
    const { stdout } = await as(ADMIN, 'token create celery --sqs --name worker')
    expect(stdout).toMatch(/^AWS_ACCESS_KEY_ID=[\da-f]{40}\nAWS_SECRET_ACCESS_KEY=[\da-f]{64}\n$/)
    expect(JSON.parse((await as(ADMIN, 'token list celery -o json')).stdout)).toEqual([
      { user: 'celery', name: 'worker', createdMs: expect.any(Number), expiresMs: null, isAccessKey: true },
    ])
    const created = JSON.parse((await as(ADMIN, 'token create celery --sqs --expires 1d -o json')).stdout) as object
    expect(Object.keys(created)).toEqual(['user', 'name', 'accessKeyId', 'secretAccessKey', 'expiresMs'])
  })
})

describe('tidemark acl', () => {
  it('grants, lists, explains and revokes ACLs', async () => {
    await as(ADMIN, 'token create app --name t')
    const granted = await as(ADMIN, 'acl grant app --read --write --topic orders.* --group billing')
    expect(granted.stderr).toBe('app may read topic orders.*\napp may write topic orders.*\napp may read group billing\n')
    await as(ADMIN, 'acl grant app --deny --write --topic orders.secret')
    const check = async (args: string) => (await as(ADMIN, `acl check ${args}`)).stdout.replaceAll(/ +/g, ' ')
    expect(await check('app write orders.eu')).toBe('allowed yes\nreason app may write topic orders.*\n')
    expect(await check('app write orders.secret')).toBe('allowed no\nreason app may not write topic orders.secret\n')
    expect(await check('app delete orders.eu')).toBe('allowed no\nreason no ACL allows it\n')
    expect(await check('admin delete orders.eu')).toBe('allowed yes\nreason admin is a superuser (auth.admins)\n')
    expect(await as(ADMIN, 'acl check app write other')).toMatchObject({ code: 4 })
    expect((await as(ADMIN, 'acl list app --topic orders.secret')).stdout).toMatch(/^user +permission +operation .*\napp +allow +read /)
    const rules = JSON.parse((await as(ADMIN, 'acl list app --topic orders.eu -o json')).stdout) as { operation: string }[]
    expect(rules.map(({ operation }) => operation)).toEqual(['read', 'write'])
    await as(ADMIN, 'acl revoke app --yes')
    expect((await as(ADMIN, 'acl list -o jsonl')).stdout).toMatch(/^\{.*"operation":"write".*"denied":true\}\n$/)
    expect((await as(ADMIN, 'acl revoke app --deny --topic orders.secret')).stderr).toContain('removed: app may not write')
  })

  it('grants write on a transactional id if no operation is given', async () => {
    const granted = await as(ADMIN, 'acl grant streams --transactional-id billing-*')
    expect(granted.stderr).toContain('streams may write transactional id billing-*\n')
  })

  it('grants, checks and revokes permissions on subjects', async () => {
    expect((await as(ADMIN, 'acl grant registrar --write --subject orders-*')).stderr).toContain('registrar may write subject orders-*\n')
    expect(JSON.parse((await as(ADMIN, 'acl check registrar describe --subject orders-key -o json')).stdout)).toMatchObject({
      allowed: true,
    })
    expect((await as(ADMIN, 'acl revoke registrar --yes')).stderr).toContain('removed: registrar may write subject orders-*\n')
  })

  it('warns about a principal without credentials, and accepts the Kafka `User:` prefix', async () => {
    const granted = (user: string) => as(ADMIN, `acl grant ${user} --read --topic misspelt`)
    expect((await granted('User:ap')).stderr).toContain('ap has no password or token')
    expect(JSON.parse((await as(ADMIN, 'acl list ap -o jsonl')).stdout)).toMatchObject({ user: 'ap', topic: 'misspelt' })
    expect((await granted('app')).stderr).toBe('app may read topic misspelt\n')
    await as(ADMIN, 'acl revoke User:ap --yes')
    expect((await as(ADMIN, 'acl list ap')).stdout).toBe('')
    await as(ADMIN, 'acl revoke app --topic misspelt')
  })

  it.each([
    ['acl grant app --read', 'no resource specified: pass --topic'],
    ['acl grant app --write --group g', 'specify an operation for group g: all, read'],
    ['acl grant app --topic t', 'specify an operation for topic t'],
    ['acl grant app --read --write --group g', 'write does not apply to any'],
    ['acl grant app --operation wirte --topic t', 'did you mean write?'],
    ['acl check app read', 'no resource specified: pass a topic'],
    ['acl grant app --read --topic *.eu', '* only at the end'],
  ])('%s is rejected', async (args, message) => {
    expect(await as(ADMIN, args)).toMatchObject({ code: 2, stderr: expect.stringContaining(message) })
  })
})

describe('a context', () => {
  it('stores the user and password file path with mode 0600, and does not use them for other clusters', async () => {
    const env = { XDG_CONFIG_HOME: directory, APPDATA: directory }
    const run = (args: string, cwd = tmpdir()) => runCli(args.split(' '), { env, cwd })
    expect(await run(`context add here ${address} --user admin --password-file admin.pw`, directory)).toMatchObject({ code: 0 })
    const path = join(directory, 'tidemark/contexts.json')
    expect([statSync(path).mode & 0o777, readFileSync(path, 'utf8').includes('of the admin')]).toEqual([0o600, false])
    expect(await run('topic list')).toMatchObject({ code: 0 })
    expect((await run(`topic list --bootstrap ${address}`)).stderr).toContain('the request has no credentials')
    expect((await run('cluster health')).stdout).toMatch(/^status +healthy\n$/)
  })
})
