/** Removes two sources of noise from the live memory of this process, which a short measurement cannot tell from a leak. */
import { setFlagsFromString } from 'node:v8'

// Compiled code grows for thousands of calls.
for (const flag of ['--no-turbofan', '--no-maglev', '--no-sparkplug', '--no-lazy-feedback-allocation', '--no-flush-bytecode'])
  setFlagsFromString(flag)

// One live buffer retains a whole slab of the pool, by default 64 KiB.
Buffer.poolSize = 2048
