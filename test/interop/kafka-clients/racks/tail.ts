/** The tidemark consumer of `../racks.ts`. */
import { connect } from '../../../../client/index.ts'

const [bootstrap = '', topic = '', rack] = process.argv.slice(2)
const tm = await connect(bootstrap.split(','), { rack })
for await (const { partition, offset, key } of tm.consumer(topic, { start: 'earliest' }))
  console.log(`${partition} ${offset} ${process.hrtime.bigint() - BigInt(String(key))}`)
