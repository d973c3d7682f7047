/** The request loop of the JavaScript test programs; see ../contract.ts. */
import { createInterface } from 'node:readline'

export async function serve(serialize, deserialize) {
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line)
    try {
      const result =
        request.bytes === undefined
          ? (await serialize(request)).toString('base64')
          : await deserialize(request, Buffer.from(request.bytes, 'base64'))
      console.log(JSON.stringify({ result }))
    } catch (error) {
      console.log(JSON.stringify({ error: String(error) }))
    }
  }
}
