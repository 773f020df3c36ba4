// @ts-check
import { call, callWithRetries, sleep } from './api.js'
import { follow } from './follow.js'
import { byId, showBill, showRun } from './render.js'

/** @param {unknown} error */
function report(error) {
  byId('error').textContent = error instanceof Error ? error.message : String(error)
}

/** @param {string} job */
async function watch(job) {
  const path = `/runs/${encodeURIComponent(job)}`
  byId('stop').onclick = () => call('POST', `${path}/stop`).catch(report)

  follow({
    job,
    stream: 'answer',
    authorize: () => callWithRetries('POST', `${path}/token`),
    onText: (text) => (byId('answer').textContent = text), // never innerHTML: a model can write anything
    onRetry: (failures) => (byId('offline').hidden = failures < 4),
  }).then((state) => (byId('answer').dataset.ended = state), report)

  for (; ; await sleep(200)) {
    /** @type {import('./render.js').Run} */
    const run = await callWithRetries('GET', path)
    showBill(await callWithRetries('GET', `/v1/bill/${encodeURIComponent(job)}`))
    showRun(job, run)
    for (const [id, approved] of Object.entries({ approve: true, reject: false })) {
      byId(id).onclick = () => call('POST', `${path}/approval`, { number: run.approval?.number, approved }).catch(report)
    }
    if (run.state !== 'running') return
  }
}

const form = document.forms[0]
form.addEventListener('submit', (event) => {
  event.preventDefault()
  const task = { question: form.question.value, approval_seconds: form.seconds.valueAsNumber }
  call('POST', '/runs', task).then((job) => (location.search = `?run=${encodeURIComponent(job)}`), report)
})

// The run is in the address, so a reload or a second tab shows the same run.
const job = new URLSearchParams(location.search).get('run')
form.hidden = job !== null
byId('origin').textContent = location.origin
if (job !== null) watch(job).catch(report)
