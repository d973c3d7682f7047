/**
 * Makes the bundled library independent of fake timers, by replacing the global timers and clocks with `runtime/real-timers.ts`. This is a
 * build step because grpc-js has no option for its timers.
 */
import type { Plugin } from 'rolldown'
import { requireOf } from './bundle.ts'

export const REAL_TIMERS = 'runtime/real-timers'

const SHADOWED_GLOBALS =
  'timeout: setTimeout, interval: setInterval, immediate: setImmediate, clear: clearTimeout, clear: clearInterval, microtask: queueMicrotask'

export const USE_REAL_TIMERS: Plugin = {
  name: 'real-timers',
  renderChunk(code, { name, fileName }) {
    if (name === REAL_TIMERS) return null
    const replaced = code
      // The lookahead skips an error message that ends with this call.
      .replaceAll(/(?<![\w.])Date\.now\(\)(?![`"])/g, '__real.now()')
      .replaceAll('new Date()', 'new Date(__real.now())')
      .replaceAll(/(?<![\w.])performance\.now\(/g, '__real.monotonic(')
      .replaceAll(/(?<![\w.])process\.nextTick\(/g, '__real.nextTick(')
      .replaceAll(/\b(?:require|(?:globalThis\.)?process\.getBuiltinModule)(?=\("(?:node:)?(?:net|tls|https?|http2)"\))/g, '__real.builtin')
    if (!/\b(__real|(set|clear)(Timeout|Interval)|setImmediate|queueMicrotask)\b/.test(replaced)) return null
    return `"use strict";\nconst __real = ${requireOf(REAL_TIMERS, fileName)}, { ${SHADOWED_GLOBALS} } = __real;\n${replaced}`
  },
}
