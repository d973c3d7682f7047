/** Resolves `{ env: NAME }` and `{ file: path }` in the URLs, secrets and headers of webhooks, and in the credentials of mirrors. */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { Field, isMapping } from '../../client/admin/declarative/field.ts'
import type { ConfigurationProblem } from '../../client/admin/declarative/types.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { readSecretFile } from '../terminal/secret-input.ts'

/** Replaces each reference in `configuration` with its value, or with undefined if it has a problem. Paths are relative to `directory`. */
export function resolveReferences(configuration: unknown, directory: string): readonly ConfigurationProblem[] {
  const root = new Field(configuration)
  const entriesOf = (field: Field): ReturnType<Field['entries']> => (isMapping(field.value) ? field.entries() : [])
  const replace = (parent: Field, key: string, read = readSecretFile): void => {
    const field = parent.get(key)
    if (isMapping(field.value))
      (parent.value as Record<string, unknown>)[key] = valueOf(field, (path) => read('file', resolve(directory, path)))
  }
  for (const [, webhook] of entriesOf(root.get('webhooks'))) {
    const [secret, headers] = [webhook.get('secret'), webhook.get('headers')]
    if (typeof secret.value === 'string') secret.fail('a signing secret must not be in the file: write { env: NAME } or { file: path }')
    replace(webhook, 'url')
    replace(webhook, 'secret')
    for (const [name] of entriesOf(headers)) replace(headers, name)
  }
  for (const [, mirror] of entriesOf(root.get('mirrors'))) {
    const [tls, sasl] = [mirror.get('from').get('tls'), mirror.get('from').get('sasl')]
    for (const secret of [tls.get('key'), sasl.get('password')])
      if (secret.isSet && !isMapping(secret.value)) secret.fail('a secret must not be in the file: write { env: NAME } or { file: path }')
    for (const key of ['ca', 'cert', 'key']) replace(tls, key, (_, path) => decodeText(readFileSync(path), path))
    for (const key of ['user', 'password']) replace(sasl, key)
    replace(mirror, 'schemaRegistry')
  }
  return root.problems
}

function valueOf(reference: Field, read: (path: string) => string): string | undefined {
  const [[key, { value }] = ['', reference], ...others] = reference.entries()
  if (others.length > 0 || typeof value !== 'string' || (key !== 'env' && key !== 'file'))
    return reference.fail('expected { env: NAME } or { file: path }')
  if (key === 'file') return reference.attempt(() => read(value))
  const text = Object.hasOwn(process.env, value) ? process.env[value] : undefined
  return text || reference.fail(`the environment variable ${value} is ${text === undefined ? 'not set' : 'empty'}`)
}
