const { test } = require('node:test')
const scenario = require('./scenario.cjs')

void test('works under fake timers', ({ mock }) => scenario({ install: () => mock.timers.enable(), tick: (ms) => mock.timers.tick(ms) }))
