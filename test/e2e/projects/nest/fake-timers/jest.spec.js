const scenario = require('./scenario.cjs')

const fakes = { install: () => jest.useFakeTimers({ now: 0 }), tick: jest.advanceTimersByTime, timerCount: jest.getTimerCount }
test('works under fake timers', () => scenario(fakes), 60_000)
