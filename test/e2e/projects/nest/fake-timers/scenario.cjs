/** Uses the library under a test runner's fake timers. `FAKE` says whether they are installed `before` or `after` it is loaded. */
const assert = require('node:assert/strict')

module.exports = async function scenario({ install, tick, timerCount = () => 0 }) {
  const startedMs = Date.now()
  if (process.env.FAKE === 'before') install()
  const node = await require('tidemark/testing').startTidemark({ storage: 'disk' })
  const tm = await require('tidemark').connect(node.address)
  if (process.env.FAKE === 'after') install()
  assert.equal(Date.now(), 0)

  const created = tm.admin.createTopic('t', { partitions: 1 })
  tick(86_400_000)
  await created
  const [consumed, retried] = [Promise.withResolvers(), Promise.withResolvers()]
  const failOnce = ({ attempt }) => (attempt === 1 ? assert.fail('first attempt') : retried.resolve())
  await tm.producer().send('t', { value: 'a', delay: '15m' })
  await tm.admin.schedules.create('nightly', { cron: '0 3 * * *', zone: 'Europe/Berlin', to: 't', value: 'b' })
  await node.restart()
  void tm.consumer('t', { group: 'readers', start: 'earliest' }).run(consumed.resolve)
  const failed = new Promise((onError) => void tm.queue('t', { group: 'workers' }).work(failOnce, { retry: { backoff: '1h' }, onError }))
  await node.advanceTime('15m')
  await failed
  tick(86_400_000)
  await node.advanceTime('1d')
  await retried.promise
  assert.ok((await consumed.promise).timestamp >= startedMs)
  await tm.transaction((tx) => tx.send('t', { value: 'c' }))
  assert.equal(timerCount(), 0)
  await tm.close()
  await node.close()
}
