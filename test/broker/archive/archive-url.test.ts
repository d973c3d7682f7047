import { describe, expect, it } from 'vitest'
import { parseArchiveEndpoint, parseArchiveRegion, parseArchiveUrl } from '../../../broker/config/archive-url.ts'
import { loadNodeConfig } from '../../../broker/config/config.ts'

function expectRejected(parse: (text: string) => unknown, text: string, problem: string): void {
  expect(() => parse(text)).toThrow(expect.objectContaining({ code: 'INVALID_CONFIG', message: expect.stringContaining(problem) }))
  expect(() => parse(text)).not.toThrow('hunter2')
}

describe('archive.url', () => {
  it.each([
    ['s3://acme', { url: 's3://acme', bucket: 'acme', prefix: '' }],
    ['S3://acme.eu//prod/a b+%20/', { url: 's3://acme.eu/prod/a b+%20', bucket: 'acme.eu', prefix: 'prod/a b+%20/' }],
    ['file:///var//my archive/', { url: 'file:///var/my%20archive', directory: '/var/my archive' }],
    ['file:///var/100%25%3F', { url: 'file:///var/100%25%3F', directory: '/var/100%?' }],
    ['file:///C:/archive', { url: 'file:///C:/archive', directory: 'C:/archive' }],
  ])('normalizes %s', (text, location) => {
    expect(parseArchiveUrl(text)).toMatchObject(location)
    expect(parseArchiveUrl(location.url)).toEqual(parseArchiveUrl(text))
  })

  it.each([
    ['/var/archive', 'must have the form'],
    ['gs://acme', 'must have the form'],
    ['https://key:hunter2@example.com/acme', 'belongs in archive.endpoint'],
    ['s3:///prod', 'no bucket name'],
    ['s3://Acme', 'invalid bucket name "Acme"'],
    ['s3://ab', 'invalid bucket name'],
    ['s3://localhost:9000/acme', 'belong in archive.endpoint'],
    ['s3://key:hunter2@acme', 'must not contain credentials'],
    ['s3://key:hunter2/hunter2@acme', 'must not contain credentials'],
    ['s3://acme?token=hunter2', 'query or a fragment'],
    ['s3://acme/prod#hunter2', 'query or a fragment'],
    ['s3://acme/a/../b', '".."'],
    ['s3://acme/a\nb', 'control characters'],
    [`s3://acme/${'é'.repeat(256)}`, 'more than 512 bytes'],
    ['file://archive', 'absolute path'],
    ['file://./archive', 'absolute path'],
    ['file:///', 'must name a directory'],
    ['file:///a/%2E%2E/b', '".."'],
    ['file:///100%', 'percent-encoding'],
  ])('rejects %j', (text, problem) => expectRejected(parseArchiveUrl, text, problem))
})

describe('archive.endpoint and archive.region', () => {
  it('normalizes an endpoint to its origin', () => {
    expect(parseArchiveEndpoint('https://S3.example.com:443/')).toBe('https://s3.example.com')
    expect(parseArchiveEndpoint('http://[::1]:9000')).toBe('http://[::1]:9000')
  })

  it.each([
    ['localhost:9000', 'http:// or https://'],
    ['https://key:hunter2@example.com', 'must not contain credentials'],
    ['https://example.com/acme', 'put the bucket in archive.url'],
    ['https://example.com?hunter2', 'must not have a path, a query'],
  ])('rejects the endpoint %s', (text, problem) => expectRejected(parseArchiveEndpoint, text, problem))

  it('rejects a region that would change the host name', () => {
    expect(parseArchiveRegion('auto')).toBe('auto')
    expectRejected(parseArchiveRegion, 'example.com/', 'must be a region name')
  })
})

it.each([
  ['STORAGE_CLASS', 'GLACIER', 'need a retrieval request'],
  ['STORAGE_CLASS', 'deep_archive', 'need a retrieval request'],
  ['STORAGE_CLASS', 'Standard IA', 'must be a storage class'],
  ['KMS_KEY', 'my key', 'without whitespace'],
  ['ADDRESSING', 'host', 'virtual'],
])('rejects TIDEMARK_ARCHIVE_%s=%s', (name, text, problem) =>
  expectRejected((value) => loadNodeConfig({ environment: { [`TIDEMARK_ARCHIVE_${name}`]: value } }), text, problem),
)
