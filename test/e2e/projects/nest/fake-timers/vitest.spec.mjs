import scenario from './scenario.cjs'

const fakes = { install: () => vi.useFakeTimers({ now: 0 }), tick: vi.advanceTimersByTime, timerCount: vi.getTimerCount }
test('works under fake timers', () => scenario(fakes), 60_000)
