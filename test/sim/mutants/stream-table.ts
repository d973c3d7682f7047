/** Deliberate bugs (mutants) in the outbox and in processors. */
import type { Mutant } from './mutant.ts'

const RELAYS = ['test/sim/scenarios/outbox.test.ts']
const GENERATED = ['test/sim/pipelines/processors/processors.test.ts']
const PROCESSORS = ['test/integration/processors/processors.test.ts']

export const STREAM_MUTANTS: readonly Mutant[] = [
  {
    id: 'OB01',
    what: 'a relay sends a batch again that its predecessor has published',
    file: 'client/outbox/relay.ts',
    find: 'begun === this.#batch)',
    replace: 'false)',
    tests: RELAYS,
  },
  {
    id: 'OB02',
    what: 'a relay deletes a batch that its predecessor has not published',
    file: 'client/outbox/relay.ts',
    find: 'begun === this.#batch)',
    replace: 'true)',
    tests: RELAYS,
  },
  {
    id: 'OB03',
    what: 'a row overtakes a refused row of its key',
    file: 'client/outbox/sqlite.ts',
    find: 'AND r.key = o.key AND r.id < o.id',
    replace: 'AND false',
    tests: ['test/integration/outbox/outbox.test.ts'],
  },
  {
    id: 'PS01',
    what: 'a state file is trusted although the changelog has lost its last commit',
    file: 'client/processor/changelog.ts',
    find: 'return at >= 0 && earlier.count < (terms[at + 1]?.[1] ?? count + 1)',
    replace: 'return true',
    tests: PROCESSORS,
  },
  {
    id: 'PS02',
    what: 'a state file is trusted although tombstones after it have expired',
    file: 'client/processor/changelog.ts',
    find: 'Math.max(start, latest.tombstones.expiredBelow)',
    replace: 'start',
    tests: PROCESSORS,
  },
  {
    id: 'PS03',
    what: "one key's clock moves the watermark beyond its record's timestamp",
    file: 'client/processor/task.ts',
    find: 'this.#observe(message, Math.min(timeMs, message.timestamp, this.#nowMs))',
    replace: 'this.#timeMs = Math.max(this.#timeMs, timeMs)',
    tests: PROCESSORS,
  },
  {
    id: 'PS04',
    what: 'an offset reset keeps the old state',
    file: 'client/processor/task.ts',
    find: 'if (offset < own)',
    replace: 'if (false)',
    tests: PROCESSORS,
  },
  {
    id: 'PS05',
    what: 'the watermark starts again after a restore',
    file: 'client/processor/task.ts',
    find: 'this.#timeMs = checkpoint.timeMs',
    replace: '',
    tests: GENERATED,
  },
  {
    id: 'PS06',
    what: 'a record between two sessions joins only the first',
    file: 'client/streams/windows.ts',
    find: "'t', 2)",
    replace: "'t', 1)",
    tests: GENERATED,
  },
  {
    id: 'PS07',
    what: 'the nodes show a restore that has ended',
    file: 'client/processor/task.ts',
    find: '?.restoring) > 0)',
    replace: '?.restoring) < 0)',
    tests: ['test/sim/scenarios/restore-progress.test.ts'],
  },
  {
    id: 'PS08',
    what: 'the fastest origin of a mixed input moves the watermark',
    file: 'client/processor/task.ts',
    find: 'if (this.#origins === undefined) this.#advanceTo(timeMs)\n    else ',
    replace: 'this.#advanceTo(timeMs)\n    if (this.#origins !== undefined) ',
    tests: PROCESSORS,
  },
]
