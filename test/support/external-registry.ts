/** A read-only stand-in for a registry with rules and contexts, which the built-in one does not have. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { onTestFinished } from 'vitest'
import type { SubjectVersion } from '../../schemas/registry-api.ts'

export const ENCRYPT = { name: 'hide', kind: 'TRANSFORM', mode: 'WRITEREAD', type: 'ENCRYPT' }

/** Every registration and lookup finds the subject's latest version. A registration returns only its id. `aliased` has an alias. */
export async function externalRegistry(...versions: readonly SubjectVersion[]): Promise<{ url: string }> {
  const contextOf = (subject: string | null) => subject?.split(':')[1]
  function respond(method: string, { pathname, searchParams }: URL): unknown {
    const [, collection, name, rest, number] = pathname.split('/').map(decodeURIComponent)
    if (collection === 'schemas') {
      const found = versions.find(({ id, subject }) => id === Number(rest) && contextOf(subject) === contextOf(searchParams.get('subject')))
      return found && { ...found, subject: undefined, version: undefined, id: undefined }
    }
    if (collection === 'config' && name === 'aliased') return { alias: 'other' }
    if (collection !== 'subjects') return undefined
    if (name === undefined) return [...new Set(versions.map(({ subject }) => subject))]
    const own = versions.filter(({ subject }) => subject === name)
    if (own.length === 0 || rest === undefined || number === 'latest') return own.at(-1)
    if (method === 'POST') return { id: own.at(-1)?.id }
    return number === undefined ? own.map(({ version }) => version) : own.find(({ version }) => version === Number(number))
  }
  const server = createServer(({ method = '', url = '' }, response) => {
    const body = respond(method, new URL(url, 'http://127.0.0.1'))
    response.writeHead(body ? 200 : 404).end(JSON.stringify(body ?? { error_code: 40401, message: 'not found' }))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}
