/// Every number that the planner's decisions depend on. docs/internals/scaling.md explains how they work together.
///
/// The start time is the time from a job's submission to its server's first answer.
package enum Thresholds {
    // MARK: Listings

    /// A preemption's grace time shows only in listings, so they are frequent while there are jobs.
    static let listingIntervalSeconds = 10.0
    /// Without jobs, listings only look for strays.
    static let idleListingIntervalSeconds = 600.0
    /// A job is submitted only after a listing of at most this age, which shows that the scheduler answers.
    static let maxListingAgeSeconds = 5.0
    /// The age of a listing that the planner has asked for and acts on in its next tick.
    static let freshListingSeconds = 2.0
    /// How long a submission whose outcome is unknown may take to show in a listing.
    package static let submissionSettleSeconds = 30.0
    /// A job counts as ended once listings have lacked it for this long, and it has not reported either.
    static let unlistedTimeoutSeconds = 180.0
    /// A job that is still listed after its cancellation is cancelled again after this time.
    static let cancelRetrySeconds = 30.0
    /// How long it may take until a listing shows why a job without requests was ended.
    static let causeOfEndSeconds = 15.0
    static let maxEndedJobs = 20

    // MARK: Servers

    /// A job reports every two seconds, and counts as silent after this time.
    package static let reportTimeoutSeconds = 6.0
    /// A longer time between two ticks means that the node stood still, which says nothing about its jobs.
    static let maxTickSeconds = 5.0
    /// The assumed time to load, if it is neither configured nor measured.
    static let defaultLoadSeconds = 600.0
    /// The time that a new server gets for its first request, however short `idleSeconds` is.
    static let firstRequestGraceSeconds = 30.0
    /// A node that has just started gives its jobs this long to attach again before it gives one up.
    static let reattachSeconds = 10.0

    /// How long a server may take to answer for the first time.
    static func loadTimeout(expectedSeconds: Double) -> Double { max(3 * expectedSeconds, 30) }

    /// A shared job's setup may stage weights, so by default it gets as long as the load of its slowest model, and at least half an hour.
    package static func setupTimeout(expectedSeconds: [Double]) -> Double {
        loadTimeout(expectedSeconds: expectedSeconds.reduce(defaultLoadSeconds, max))
    }

    // MARK: Failures

    /// The backoff after a failed job doubles from the first of these to the second.
    static let backoffSeconds = 30.0...3600.0
    /// A rejected submission costs no node-hours, and its cause is often a limit that another job's end lifts.
    static let maxRejectionBackoffSeconds = 300.0
    /// A server that has answered for this long resets the backoff.
    static let stableSeconds = 600.0
    /// The hosts of this many faults are avoided, each for this long.
    static let maxAvoidedHosts = 4
    static let hostAvoidanceSeconds = 3600.0

    // MARK: Estimates

    /// The number of recent starts that estimates come from.
    static let maxSamples = 5
    /// A job that starts this soon after another of the model has ended probably waited for that one.
    static let handoverSeconds = 60.0
    /// An estimate replaces the one that users were given if it is longer by this factor, and by more than the noise.
    static let longerEstimateFactor = 1.25
    static let estimateNoiseSeconds = 5.0

    // MARK: Scaling

    /// A request counts as a reason for a job for at least this long, however short `idleSeconds` is.
    static let minInterestSeconds = 300.0
    /// A job that the scheduler takes away is replaced only if the model was used within this time, or has a minimum.
    static let recentUseSeconds = 60.0
    /// A queue overstates the demand, so a site that scales alone multiplies its servers by at most this much at once.
    static let maxScaleUpRate = 3
    /// The part of a server's slots by which demand may exceed them without another server.
    static let serverTolerance = 0.1
    /// A second of need cancels this many seconds in which a server was spare.
    static let needWeight = 10.0
    /// Jobs for guests are released this long before their budget ends.
    static let budgetDrainSeconds = 30.0

    /// How long requests must queue before a server is added. A rush that has lasted a quarter of the start time is likely to last until the
    /// server answers: with a start time of ten minutes, that is 150 s.
    static func scaleUpDelay(startSeconds: Double) -> Double { max(startSeconds / 4, 10) }

    /// How long a server must be spare before it is released: twice the start time, but no longer than the last server may idle. With a start
    /// time of ten minutes, that is 20 minutes.
    static func scaleDownDelay(startSeconds: Double, idleSeconds: Double) -> Double {
        min(max(2 * startSeconds, 60), max(idleSeconds, scaleUpDelay(startSeconds: startSeconds)))
    }

    // MARK: Successors

    /// How long before a job's end its successor is submitted: one and a half start times, and time to drain. With a start time of ten minutes
    /// and a walltime of four hours, that is 15 + 10 minutes.
    package static func successorLead(startSeconds: Double, walltimeSeconds: Double) -> Double {
        let drainSeconds = min(max(walltimeSeconds / 10, 15), 600)
        return 1.5 * startSeconds + drainSeconds
    }

    /// A walltime that has grown by more than this was extended by an administrator.
    static let extensionSeconds = 60.0
    /// PBS updates a job's used walltime at this interval.
    static let maxCounterLagSeconds = 120.0
    /// Schedulers count walltimes in minutes.
    static let minWalltimeSeconds = 60.0

    // MARK: Problems

    /// A job is overdue after three start times in the queue, and at least five minutes.
    static func overdueSeconds(startSeconds: Double) -> Double { max(3 * startSeconds, 300) }
    /// Users have waited clearly longer than they were told after half as long again, and at least a minute more.
    static func overdueWaitSeconds(toldSeconds: Double) -> Double { toldSeconds + max(toldSeconds / 2, 60) }
    /// A job for which the scheduler names a start is overdue after this time.
    static let maxEstimatedWaitSeconds = 86_400.0
    /// A job that is unlisted for this long is reported.
    static let unlistedWarningSeconds = 30.0
    /// A job that outlasts its cancellation by this long is reported.
    static let stuckSeconds = 600.0

    // MARK: Direct launches

    /// A busy server may miss a poll, so it counts as gone only after this many in a row.
    package static let stoppedPolls = 3
    /// How long a server may take to stop. Schedulers give jobs time to end.
    static let stopTimeoutSeconds = 300.0
    static let stopRetrySeconds = 60.0
    /// How long a job that nothing can stop is assumed to be waiting still.
    static let abandonedJobSeconds = 86_400.0
    static let maxTimeoutDoublings = 8

    // MARK: Turns

    /// A model counts as in use for this long after a request, and as asked for after one that found no server.
    static let inUseSeconds = 300.0
    /// Requests within this time count once towards a model's popularity, which fades over the second time.
    static let visitSeconds = 60.0
    static let popularitySeconds = 7200.0
    static let minTurnSeconds = 5.0
    /// The requests that have waited for a model get at least this long to arrive, also from other sites.
    static let firstTurnRequestSeconds = 10.0
    /// The time to load that is assumed in a shared job, if it is neither configured nor measured. Requests wait on this estimate.
    static let defaultTenantLoadSeconds = 20.0
    /// What it is assumed to take to stop an idle server, and to drain a busy one, when one is chosen to make room.
    static let assumedStopSeconds = 1.0
    static let assumedDrainSeconds = 30.0
    /// A server that takes longer than this to go is no longer expected at any moment.
    static let usualStopSeconds = 10.0
    /// The wait for a turn is offered to other nodes in these steps.
    static let offerStepSeconds = 30.0

    /// How long a busy model keeps its place: twice its time to load, so that it answers for two thirds of the time.
    static func turnSeconds(loadSeconds: Double) -> Double { max(2 * loadSeconds, minTurnSeconds) }

    /// How long a server's own load may keep other models waiting: at least the five minutes after which Ollama gives up a stalled one.
    static func hungLoadSeconds(loadSeconds: Double) -> Double { max(3 * loadSeconds, 300) }

    /// When a load in a shared job is far beyond its estimate. An unmeasured one that keeps making room gets 1, 2, 4 and 8 minutes.
    ///
    /// - Parameter abandonedSeconds: how long the model's last load had taken when it made room; 0 if it has finished.
    static func overdueLoadSeconds(loadSeconds: Double, abandonedSeconds: Double) -> Double {
        max(3 * loadSeconds, 60, 2 * abandonedSeconds)
    }

    /// Somebody waits for a load for this long after a request. Clients of a late start are told to come again in a minute.
    static let awaitedSeconds = 75.0
    /// A server that is being stopped delays the loads on its GPUs by at most this long. Its job kills it sooner.
    static let maxStopSeconds = 30.0

    /// How long a model may idle within its turn.
    static func pauseSeconds(loadSeconds: Double) -> Double { min(max(loadSeconds / 2, 1), 30) }

    // MARK: Shared jobs

    /// A load counts as a cost of swapping if the model had to make room within this time. So a model that was used within it is a reason to
    /// keep a job.
    static let regretSeconds = 3600.0
    /// For this share of the time a model may wait because GPUs are short, and no job is added.
    static let toleratedSwapShare = 0.1
    /// A job is released once it has been spare for this long.
    static let emptyJobSeconds = 60.0
    /// Running jobs are kept through a model's backoff of at most this length. A model that keeps failing does not hold an empty job.
    static let shortPauseSeconds = 300.0
    /// Users who wait for a successor are reported if that is queued for longer than it would be with a free host.
    static let slowSuccessorSeconds = 15.0
    /// Swapping is a problem if so many models in this time are loaded again while they are still in use.
    static let swappingReloads = 10
    static let swappingWindowSeconds = 3600.0

    /// The seconds of waiting after which another job is cheaper: what its own start takes, and at least a minute.
    static func jobPrice(startSeconds: Double) -> Double { max(startSeconds, 60) }

    // MARK: Faulty GPUs

    /// The outcomes that are kept of each model's servers.
    static let maxGPUHistory = 16
    /// This many failed starts on different GPUs are followed by another without a backoff.
    static let immediateRetries = 2
    /// A GPU is tried again this long after the last failure on it.
    static let gpuRetrySeconds = 1800.0
    /// A model that has no other GPUs to try gets another job after this many failures. A new model's must be on the same GPUs.
    static let failuresOfProvenModel = 2
    static let failuresOfNewModel = 3
    /// In a job where nothing answers, this many are enough, whichever GPUs are left.
    static let failuresOnBrokenHost = 4
    /// The time between two replacements of jobs for their GPUs. The next host may be no better, or the same.
    static let replacementSpacingSeconds = 900.0

    // MARK: Nodes of one site

    /// A node waits this long for a model's owner to come back before it submits the model's jobs itself.
    static let takeoverDelaySeconds = 30.0

    // MARK: The federation

    /// The slots kept free, in standard deviations of the demand.
    static let headroomDeviations = 3.5
    /// A release must leave this multiple of the need, so that noise does not bring the server back.
    static let releaseMargin = 1.05
    /// Batches leave an eighth of the slots free.
    static let batchFactor = 8.0 / 7
    /// A queue overstates the demand, so servers are planned for at most this multiple of the slots that answer.
    static let maxFederationScaleUpRate = 5.0
    /// The slots by which demand may exceed the servers.
    static let slotTolerance = 0.25
    /// The time that a chosen site has to show its new server in gossip, before the next one adds it.
    static let turnSeconds = 90.0
    /// The time between two releases, in which the other sites see the first.
    static let releaseSpacingSeconds = 60.0
    /// The longest promise that a site asks for.
    static let maxPromiseSeconds = 900.0

    /// How long the federation must be short of slots before a site adds a server: 30 s with a start time of ten minutes.
    static func federationScaleUpDelay(startSeconds: Double) -> Double { max(startSeconds / 20, 10) }

    /// How long requests must queue before a site adds a server although the federation's plan asks for none.
    static func fallbackScaleUpDelay(startSeconds: Double) -> Double { max(2 * startSeconds, 300) }

    /// How long the federation must have a server to spare before one is released: five minutes with a start time of ten.
    static func federationScaleDownDelay(startSeconds: Double, idleSeconds: Double) -> Double {
        min(max(startSeconds / 2, 30), 900, max(idleSeconds, 10))
    }

    /// How long a site remembers the most servers that its users have needed.
    static func peakHoldSeconds(scaleDownDelay: Double) -> Double { 4 * scaleDownDelay }

    /// A promise lasts long enough for the site that leaves to start a server again.
    static func promiseSeconds(startSeconds: Double) -> Double { min(max(startSeconds, 120), maxPromiseSeconds) }

    /// Other sites stop counting on a job that has waited this long.
    static func lateSeconds(startSeconds: Double) -> Double { 1.5 * startSeconds + 60 }

    /// How long before a site's maintenance the others start its models.
    static func maintenanceLead(startSeconds: Double) -> Double { 2 * min(startSeconds, 7200) + 60 }
}
