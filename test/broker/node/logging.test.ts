import { expect, it } from 'vitest'
import { prettyLine } from '../../../broker/node/logging.ts'

it('a human-readable log line escapes control characters in untrusted text', () => {
  const fields = { client: '\u001b[2Jnobody\n12:00:00.000 error forged', peers: ['\u009b31m'] }
  expect(prettyLine(JSON.stringify({ level: 'info', time: '2026-12-15T10:00:00.000Z', msg: 'group.joined', ...fields }))).toBe(
    String.raw`10:00:00.000 info  group.joined client=\u001b[2Jnobody\n12:00:00.000 error forged peers=["\u009b31m"]` + '\n',
  )
})
