import type http from 'node:http'
import { PassThrough } from 'node:stream'
import { expect, it } from 'vitest'
import { readBody } from '../../../../broker/transport/http/request-body.ts'
import type { Timers } from '../../../../runtime/runtime.ts'

/** A body whose sender the test is, with the timers that watch it. */
function sending(headers: http.IncomingHttpHeaders = {}) {
  const watching = new Set<() => void>()
  const after: Timers['after'] = (_, run) => {
    watching.add(run)
    return { cancel: () => void watching.delete(run) }
  }
  const body = Object.assign(new PassThrough(), { headers })
  return { body, watching, read: readBody(body as unknown as http.IncomingMessage, 10, { after } as Timers) }
}

it('reads a body that comes in pieces, and watches it no longer', async () => {
  const { body, watching, read } = sending()
  body.write('{"a"')
  body.end(':1}')
  expect(String(await read)).toBe('{"a":1}')
  expect(watching.size).toBe(0)
})

it('gives up on a sender that does not come to an end', async () => {
  const { body, watching, read } = sending()
  body.write('{')
  for (const late of watching) late()
  await expect(read).rejects.toMatchObject({ code: 'INVALID_REQUEST', message: 'the body did not arrive in time' })
})

it('refuses what is too large, at once if it is announced, and an unsupported encoding', async () => {
  await expect(sending({ 'content-length': '11' }).read).rejects.toMatchObject({ code: 'LIMIT_EXCEEDED' })
  const { body, read } = sending()
  body.write('x'.repeat(11))
  await expect(read).rejects.toMatchObject({ code: 'LIMIT_EXCEEDED' })
  await expect(sending({ 'content-encoding': 'br' }).read).rejects.toMatchObject({ message: expect.stringContaining('"br"') })
})
