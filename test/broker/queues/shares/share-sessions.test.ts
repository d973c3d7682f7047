import { getEventListeners } from 'node:events'
import { expect, it } from 'vitest'
import { ShareSessions } from '../../../../broker/queues/shares/share-sessions.ts'

it('leaves no listener on the connection for a session that was closed or replaced', () => {
  const sessions = new ShareSessions()
  const connection = new AbortController()
  sessions.close('g', 'closed', sessions.open('g', 'closed', connection.signal))
  const replaced = sessions.open('g', 'member', connection.signal)
  const current = sessions.open('g', 'member', connection.signal)
  sessions.close('g', 'member', replaced)
  expect(sessions.find('g', 'member')).toBe(current)
  expect(getEventListeners(connection.signal, 'abort')).toHaveLength(1)
  connection.abort()
  expect(sessions.find('g', 'member')).toBeUndefined()
})
