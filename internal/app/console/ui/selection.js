// @ts-check
// Finding a row: by its address in the URL, or as the cause of a failure. Both can lead into children.

import { failing } from './words.js'

/**
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 * @typedef {import('./history.js').Row} Row
 * @typedef {import('./outline.js').Item} Item
 * @typedef {import('./run.js').Run} Run
 */

/**
 * Returns the path of a row, after those of the children that it is in. The job's own is empty.
 * @param {Item} item
 * @returns {string}
 */
export const addressOf = ({ parent, row }) => parent?.parent ? `${addressOf(parent)}/${row.segment}` : row.segment

/**
 * Returns the row at an address, or else the nearest one around it.
 * @param {Item} root
 * @param {string} address
 */
export function nearest(root, address) {
  let item = root
  for (const segment of address.split('/')) {
    const inner = item.inner.find(({ row }) => row.segment === segment)
    if (!inner) break
    item = inner
  }
  return item
}

/**
 * Returns the history of a child, unless it has been deleted or the token may not read it.
 * @param {Run} run
 * @param {string} id
 */
async function readChild(run, id) {
  if (!run.records.has(id)) await run.readRecord(id)
  const record = run.records.get(id)
  return record ? run.readHistory(record) : undefined
}

/**
 * Reads the children that an address leads through or to.
 * @param {Run} run
 * @param {string} address
 */
export async function readAlong(run, address) {
  let row = run.histories.get(run.id)?.root
  for (const segment of address.split('/')) {
    row = row?.inner.get(segment)
    if (row?.child) row = (await readChild(run, row.child))?.root
  }
}

/**
 * Returns the innermost row of a job whose failure the job has failed with, or else the step that is being retried.
 * @param {ProcessRecord} record
 * @param {History} history
 */
export function failedRow(record, history) {
  if (record.status.state === 'running') {
    const { step } = failing(record)
    if (!step) return undefined
    return history.retried.get(step.step)
  }
  const causes = record.status.await_output?.raw?.causes
  let row = history.failures.get(causes?.[0])
  const seen = new Set()
  while (row && !seen.has(row)) {
    seen.add(row)
    row = history.failures.get(row.events.findLast((event) => event.path)?.causes?.[0] ?? '') ?? row
  }
  return row
}

/**
 * Returns the address of the row in which a job's failure began. It is empty if there is none but the job's own.
 * @param {Run} run
 */
export async function causeOf(run) {
  const paths = []
  const seen = new Set()
  let history = run.histories.get(run.id)
  while (history && !seen.has(history)) {
    seen.add(history)
    const row = failedRow(run.records.get(history.id), history)
    if (!row) break
    paths.push(row.path)
    history = row.child ? await readChild(run, row.child) : undefined
  }
  return paths.join('/')
}
