/** Removes two sources of memory growth from this process, because a short measurement cannot distinguish them from a leak. */
import { setFlagsFromString } from 'node:v8'

// Disable V8's optimizing compilers and related features, because generated code keeps growing for thousands of calls.
for (const flag of ['--no-turbofan', '--no-maglev', '--no-sparkplug', '--no-lazy-feedback-allocation', '--no-flush-bytecode'])
  setFlagsFromString(flag)

// Shrink the buffer pool, because one live buffer retains a whole slab of it, by default 64 KiB.
Buffer.poolSize = 2048
