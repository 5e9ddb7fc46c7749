// update-state: the request, status and node results of each update. An example for you to copy and extend.
//
// Each stream `clusterUpdate-{uuid}` is a partition. docs/reference/events.md describes the fields of its state.
// The input is `$ce-clusterUpdate`, so the system projection `$by_category` must run.
//
// One exception, or one state that the server cannot store, faults the projection for all updates. Any client can append
// any data, so each handler ignores an event that it cannot use. The syntax is ES5, which every server understands.
(function () {
    "use strict";

    // These limits bound the size of a state, and the time that an event takes.
    var MAX_EVENT_LENGTH = 500000;
    var MAX_REQUEST_LENGTH = 20000;
    var MAX_DEPTH = 10;
    var MAX_NODES = 200;

    var RESULTS = ["pending", "skipped", "updated", "rolledBack", "failed"];

    function isObject(value) {
        return typeof value === "object" && value !== null && !Array.isArray(value);
    }

    // The event's data, or null. `event.body` would throw if the data is not a JSON object.
    function dataOf(event) {
        if (!event.isJson || typeof event.bodyRaw !== "string" || event.bodyRaw.length > MAX_EVENT_LENGTH) {
            return null;
        }
        try {
            var data = JSON.parse(event.bodyRaw);
            return isObject(data) ? data : null;
        } catch (error) {
            return null;
        }
    }

    // JSON can hold what a state must not: deep nesting, a number such as 1e999, or half of a surrogate pair.
    function isStorable(value, depth) {
        if (typeof value === "number") {
            return isFinite(value);
        }
        if (typeof value === "string") {
            try {
                encodeURIComponent(value);
                return true;
            } catch (error) {
                return false;
            }
        }
        if (typeof value !== "object" || value === null) {
            return true;
        }
        return depth < MAX_DEPTH && Object.keys(value).every(function (key) {
            return isStorable(key, depth) && isStorable(value[key], depth + 1);
        });
    }

    // Only the plan adds nodes to the state.
    function setResult(state, node, result) {
        var isPlanned = typeof node === "string" && Object.prototype.hasOwnProperty.call(state.results, node);
        if (isPlanned && RESULTS.indexOf(result) >= 0) {
            state.results[node].result = result;
        }
    }

    // A handler that applies `change` to a running update, if the event has data.
    function handler(change) {
        return function (state, event) {
            var data = dataOf(event);
            if (data !== null && state.status === "running") {
                change(state, data, event);
            }
            return state;
        };
    }

    function nodeBecomes(result) {
        return handler(function (state, data) {
            setResult(state, data.node, result);
        });
    }

    // The final event lists the final result of every node.
    function endsAs(status) {
        return handler(function (state, data) {
            if (!Array.isArray(data.nodes)) {
                return;
            }
            state.status = status;
            data.nodes.slice(0, MAX_NODES).filter(isObject).forEach(function (outcome) {
                setResult(state, outcome.node, outcome.result);
            });
        });
    }

    // The projection receives only the event types that are named here.
    fromCategory("clusterUpdate").foreachStream().when({
        $init: function () {
            return { request: null, status: "running", results: {} };
        },

        UpdateRequested: handler(function (state, data, event) {
            if (event.sequenceNumber === 0 && event.bodyRaw.length <= MAX_REQUEST_LENGTH && isStorable(data, 0)) {
                state.request = data;
            }
        }),
        UpdatePlanned: handler(function (state, data) {
            if (!Array.isArray(data.order) || Object.keys(state.results).length > 0) {
                return;
            }
            data.order.slice(0, MAX_NODES).forEach(function (node) {
                if (typeof node === "string" && node !== "__proto__" && isStorable(node, 0)) {
                    state.results[node] = { node: node, result: "pending" };
                }
            });
        }),

        NodeSelected: nodeBecomes("pending"),
        NodeSkipped: nodeBecomes("skipped"),
        NodeUpdated: nodeBecomes("updated"),
        NodeRolledBack: nodeBecomes("rolledBack"),
        NodeFailed: nodeBecomes("failed"),

        UpdateRejected: handler(function (state, data) {
            if (Array.isArray(data.reasons)) {
                state.status = "rejected";
            }
        }),
        UpdateCompleted: endsAs("completed"),
        UpdateFailed: endsAs("failed"),
        UpdateCancelled: endsAs("cancelled"),
        UpdateSuperseded: endsAs("cancelled")
    });
}());
