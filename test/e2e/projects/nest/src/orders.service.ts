import { Injectable } from '@nestjs/common'
import { json, Tidemark, topic } from 'tidemark'

export const Orders = topic('orders', { key: 'string', value: json<{ total: number }>() })

@Injectable()
export class OrdersService {
  constructor(private readonly tm: Tidemark) {}

  async place(total: number): Promise<void> {
    await this.tm.producer({ compression: 'lz4' }).send(Orders, { key: 'customer', value: { total } })
  }

  async consumeOne(): Promise<number | undefined> {
    for await (const { value } of this.tm.consumer(Orders, { group: 'billing', start: 'earliest' })) return value?.total
  }

  async runOneJob(): Promise<number | undefined> {
    const stop = new AbortController()
    let total: number | undefined
    await this.tm.queue(Orders, { group: 'shipping' }).work(
      ({ value }) => {
        total = value?.total
        stop.abort()
      },
      { signal: stop.signal },
    )
    return total
  }
}
