// Prints an access token of the client `pipeline` of provider.mjs.
//
// Usage: token.mjs ISSUER

import assert from 'node:assert/strict'

const response = await fetch(`${process.argv[2]}/token`, {
  method: 'POST',
  headers: { authorization: `Basic ${btoa(`pipeline:${process.env.CHRONIK_TEST_CLIENT_SECRET}`)}` },
  body: new URLSearchParams({ grant_type: 'client_credentials', resource: 'urn:chronik' }),
})
const answer = await response.json()
assert.ok(response.ok, JSON.stringify(answer))
console.log(answer.access_token)
