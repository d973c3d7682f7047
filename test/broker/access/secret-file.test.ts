/** Nodes and the command line read secret files the same way. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { readSecretFile } from '../../../broker/access/secret-file.ts'
import { readCredentials } from '../../../cli/connection/auth-options.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

const SECRET = 'Grüße aus Köln, пароль'
const directory = mkdtempSync(join(tmpdir(), 'tidemark-secrets-'))
const path = join(directory, 'secret')
afterAll(() => rmSync(directory, { recursive: true }))

const utf16le = (text: string): Buffer => Buffer.from(text, 'utf16le')
const utf16be = (text: string): Buffer => utf16le(text).swap16()
const utf32le = (text: string): Buffer => Buffer.from(Uint32Array.from(text, (letter) => letter.codePointAt(0) ?? 0).buffer)

describe.each<[string, () => Promise<unknown>]>([
  ['auth.cluster_secret_file', () => readSecretFile('auth.cluster_secret_file', path, nodeRuntime().files)],
  ['--password-file', async () => Object.values((await readCredentials({ user: 'app', passwordFile: path }, false)) ?? {}).at(-1)],
  ['--token-file', async () => Object.values((await readCredentials({ tokenFile: path }, false)) ?? {}).at(-1)],
])('%s', (source, read) => {
  it.each<[string, string | Buffer]>([
    ['no line break', SECRET],
    ['CRLF', `${SECRET}\r\n`],
    ['CR', `${SECRET}\r`],
    ['blank lines at the end', `${SECRET}\r\n\r\n  \r\n`],
    ['a UTF-8 byte order mark', `\uFEFF${SECRET}\n`],
    ['UTF-16LE and a byte order mark', utf16le(`\uFEFF${SECRET}\r\n`)],
    ['UTF-16BE and a byte order mark', utf16be(`\uFEFF${SECRET}\r\n`)],
  ])('reads a file with %s', async (_, content) => {
    writeFileSync(path, content)
    expect(await read()).toBe(SECRET)
  })

  it.each<[string, string | Buffer, string]>([
    ['UTF-16LE without a byte order mark', utf16le('plain password\r\n'), 'contains NUL bytes'],
    ['UTF-16BE without a byte order mark', utf16be('plain password'), 'contains NUL bytes'],
    ['Cyrillic UTF-16 without a byte order mark', utf16le('пароль'), 'contains control characters'],
    ['truncated UTF-16', utf16le('\uFEFFplain password').subarray(0, -1), 'has a utf-16le byte order mark'],
    ['UTF-32', utf32le('\uFEFFplain password\n'), 'contains NUL bytes'],
    ['Latin-1', Buffer.from('Grüße password', 'latin1'), 'is not UTF-8'],
    ['binary data', Buffer.from([0x9c, 0x41, 0xf7, 0x80, 0xc3]), 'is not UTF-8'],
    ['two lines', 'plain\npassword', 'has more than one line'],
    ['only a byte order mark', '\uFEFF\r\n', 'is empty'],
  ])('refuses %s and names the file and the cause', async (_, content, cause) => {
    writeFileSync(path, content)
    await expect(read()).rejects.toThrow(`${source}: ${path} ${cause}`)
  })
})
