import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeEach, describe, expect, it } from 'vitest'
import { type Finished, runCli } from './support.ts'

const config = mkdtempSync(join(tmpdir(), 'tidemark-contexts-'))
const file = join(config, 'tidemark/contexts.json')
const env = { XDG_CONFIG_HOME: config, APPDATA: config }

const cli = (args: string, more: Readonly<Record<string, string>> = {}): Promise<Finished> =>
  runCli(args.split(' '), { env: { ...env, ...more } })
/** Returns the address that a command tried to connect to. Nothing listens on these ports, so the error message names it. */
const tried = async (args: string, more?: Readonly<Record<string, string>>): Promise<string | undefined> =>
  /cannot connect to (\S+):/.exec((await cli(`${args} --timeout 1s`, more)).stderr)?.[1]

beforeEach(() => rmSync(join(config, 'tidemark'), { recursive: true, force: true }))
afterAll(() => rmSync(config, { recursive: true, force: true }))

describe('contexts', () => {
  it('are added, listed, selected and removed, and are stored in one file', async () => {
    await cli('context add here 127.0.0.1:1')
    await cli('context add there --bootstrap a,b:2')
    expect(JSON.parse((await cli('context list -o json')).stdout)).toEqual([
      { name: 'here', bootstrap: '127.0.0.1:1', current: 'yes' },
      { name: 'there', bootstrap: 'a:9092,b:2', current: '' },
    ])
    expect(await cli('context use there')).toMatchObject({ code: 0, stderr: 'using context there (a:9092,b:2)\n' })
    await cli('context remove there')
    expect(JSON.parse(readFileSync(file, 'utf8'))).toEqual({ clusters: { here: '127.0.0.1:1' } })
    expect(readdirSync(join(config, 'tidemark'))).toEqual(['contexts.json'])
  })

  it('have lower precedence than flags and environment variables', async () => {
    await cli('context add one 127.0.0.1:1')
    await cli('context add two 127.0.0.1:2')
    const found = await Promise.all([
      tried('topic list'),
      tried('topic list --context two'),
      tried('topic list', { TIDEMARK_CONTEXT: 'two' }),
      tried('topic list', { TIDEMARK_BOOTSTRAP: '127.0.0.1:3' }),
      tried('topic list --context two', { TIDEMARK_BOOTSTRAP: '127.0.0.1:3' }),
      tried('topic list --bootstrap 127.0.0.1:4'),
      tried('topic list --bootstrap 5'),
      tried('topic list', { TIDEMARK_BOOTSTRAP: '6' }),
    ])
    expect(found).toEqual([1, 2, 2, 3, 2, 4, 5, 6].map((port) => `127.0.0.1:${port}`))
  })

  it('may be a local port, and may be stored in a UTF-16 file with CRLF line endings', async () => {
    await cli('context add here 7')
    writeFileSync(file, `\uFEFF${readFileSync(file, 'utf8').replaceAll('\n', '\r\n')}`, 'utf16le')
    expect(await tried('topic list')).toBe('127.0.0.1:7')
  })

  it.each([
    ['context use nobody', /no context named "nobody" \[USAGE\]/],
    ['topic list --context nobody', /no context named "nobody" \[USAGE\]/],
    ['topic list --context a --bootstrap b', /--bootstrap and --context cannot be combined \[USAGE\]/],
    ['context add bad http://x/y', /is not an address/],
    ['context add bad', /the cluster addresses are missing/],
  ])('%s is rejected', async (args, message) => {
    expect(await cli(args)).toMatchObject({ code: 2, stderr: expect.stringMatching(message) })
  })

  it('in a corrupt file cause an error that names the file, except for offline commands', async () => {
    await cli('context add here 127.0.0.1:1')
    writeFileSync(file, '{ half')
    expect(await cli('topic list')).toMatchObject({ code: 2, stderr: expect.stringContaining(file) })
    expect(await cli('config print')).toMatchObject({ code: 0, stderr: '' })
  })
})
