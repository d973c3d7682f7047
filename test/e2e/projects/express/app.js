/** Serves one request that sends a record, consumes it and runs a job, and prints the response. */
const express = require('express')
const { connect, json, topic } = require('tidemark')

const Orders = topic('express-orders', { value: json() })

const app = express().post('/orders', express.json(), async (request, response) => {
  const tm = await connect(process.env.ADDRESS)
  const result = {}
  await tm.admin.createTopic(Orders.name, { partitions: 1 })
  await tm.producer().send(Orders, { value: request.body })
  for await (const { value } of tm.consumer(Orders, { start: 'earliest', end: 'now' })) result.consumed = value.total
  const stop = new AbortController()
  await tm.queue(Orders, { group: 'shipping' }).work(
    ({ value }) => {
      result.job = value.total
      stop.abort()
    },
    { signal: stop.signal },
  )
  await tm.close()
  response.json(result)
})

const server = app.listen(0, '127.0.0.1', async () => {
  const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"total":9}' }
  console.log(await (await fetch(`http://127.0.0.1:${server.address().port}/orders`, options)).text())
  server.close()
})
