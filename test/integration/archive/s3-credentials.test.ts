/** The sources of credentials and of the region. Every endpoint is a loopback server of the test. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { resolveRegion } from '../../../broker/archive/store/s3-credentials.ts'
import { getText } from '../../broker/archive/store-contract.ts'
import { NO_AWS_CREDENTIALS } from '../../support/s3-server.ts'
import { type Handler, respond, s3Error, startFake, startProxy } from './fake-s3.ts'
import { openS3, setEnvironment } from './s3-support.ts'

const ok = respond(200, 'content')

beforeEach(() => setEnvironment(NO_AWS_CREDENTIALS))

function temporaryFile(content: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-aws-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  writeFileSync(join(directory, 'file'), content)
  return join(directory, 'file')
}

/** Returns a function that reads an object, and returns the key id, the region and the token of the last request. */
async function reader(...handlers: Handler[]): Promise<() => Promise<unknown[]>> {
  const { endpoint, requests } = await startFake(...handlers)
  const store = await openS3('s3://acme', endpoint)
  return async () => {
    await getText(store, 'k')
    const headers = requests.at(-1)?.headers
    const [, keyId, region] = /Credential=(.+?)\/\d+\/(.+?)\//.exec(headers?.authorization ?? '') ?? []
    return [keyId, region, headers?.['x-amz-security-token']]
  }
}

function role(name: string, lifetimeMs: number): Handler {
  const expiration = new Date(Date.now() + lifetimeMs).toISOString()
  return respond(200, JSON.stringify({ AccessKeyId: name, SecretAccessKey: 'hunter2', Token: `${name}-token`, Expiration: expiration }))
}

describe('credentials', () => {
  it('come from the environment', async () => {
    setEnvironment({ AWS_ACCESS_KEY_ID: 'env', AWS_SECRET_ACCESS_KEY: 'hunter2', AWS_DEFAULT_REGION: 'eu-west-1' })
    expect(await (await reader(ok))()).toEqual(['env', 'eu-west-1', undefined])
    expect(await resolveRegion('auto')).toBe('auto')
  })

  it('come from a profile, which is read again after the store rejects them', async () => {
    const profile = (keyId: string): string => `[backup]\naws_access_key_id = ${keyId}\naws_secret_access_key = hunter2\n`
    const path = temporaryFile(profile('old'))
    const config = temporaryFile('[profile backup]\nregion = ap-south-1\n')
    setEnvironment({ AWS_PROFILE: 'backup', AWS_SHARED_CREDENTIALS_FILE: path, AWS_CONFIG_FILE: config })
    const read = await reader(ok, s3Error(403, 'InvalidAccessKeyId'), ok)
    expect(await read()).toEqual(['old', 'ap-south-1', undefined])
    writeFileSync(path, profile('rotated'))
    await expect(read()).rejects.toMatchObject({ code: 'ARCHIVE_MISCONFIGURED' })
    expect(await read()).toEqual(['rotated', 'ap-south-1', undefined])
  })

  it('come from a role, are cached, and are replaced when the store reports them expired', async () => {
    const roles = await startFake(role('first', 3_600_000), role('second', 3_600_000))
    setEnvironment({ AWS_CONTAINER_CREDENTIALS_FULL_URI: roles.endpoint })
    const read = await reader(ok, ok, s3Error(400, 'ExpiredToken'), ok)
    expect(roles.requests).toHaveLength(0)
    for (const name of ['first', 'first', 'second']) expect(await read()).toEqual([name, 'us-east-1', `${name}-token`])
  })

  it('of a role are refreshed before they expire', async () => {
    const roles = await startFake(role('expiring', 120_000), role('fresh', 3_600_000))
    setEnvironment({ AWS_CONTAINER_CREDENTIALS_FULL_URI: roles.endpoint })
    await expect.poll(await reader(ok)).toContain('fresh')
  })

  it('of a web identity are requested through the proxy', async () => {
    const keys = '<AccessKeyId>pod</AccessKeyId><SecretAccessKey>hunter2</SecretAccessKey><SessionToken>token</SessionToken>'
    const result = `<AssumeRoleWithWebIdentityResult><Credentials>${keys}</Credentials></AssumeRoleWithWebIdentityResult>`
    const { endpoint, requests } = await startFake(
      respond(200, `<AssumeRoleWithWebIdentityResponse>${result}</AssumeRoleWithWebIdentityResponse>`),
      ok,
    )
    const proxy = await startProxy(endpoint)
    setEnvironment({
      AWS_REGION: 'eu-west-1',
      AWS_ENDPOINT_URL_STS: endpoint,
      HTTP_PROXY: proxy.endpoint,
      AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/archive',
      AWS_WEB_IDENTITY_TOKEN_FILE: temporaryFile('jwt'),
    })
    await getText(await openS3('s3://acme', endpoint), 'k')
    expect(proxy.requests.map(({ method }) => method)).toEqual(['POST', 'GET'])
    expect(requests[1]?.headers.authorization).toContain('Credential=pod/')
  })

  it.each([
    ['no credentials were found', () => ({})],
    ['trailing newline', () => ({ AWS_ACCESS_KEY_ID: 'key\n', AWS_SECRET_ACCESS_KEY: 'hunter2' })],
    ['credential', () => ({ AWS_CONFIG_FILE: temporaryFile('[default]\ncredential_process = false hunter2\n') })],
  ])('that are unusable give an error without a secret: %s', async (text, environment) => {
    setEnvironment(environment())
    const error = await (await reader(ok))().catch((caught: unknown) => caught)
    expect(error).toMatchObject({ code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining(text) })
    expect(inspect(error)).not.toContain('hunter2')
  })
})
