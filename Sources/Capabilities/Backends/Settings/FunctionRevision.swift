/// The revision of a function that the node needs. A registration of an earlier one is refused, so a change of the source keeps the
/// number, and the node treats what it adds as optional.
struct FunctionRevision: Sendable {
    let number: Int
    /// The keys under which releases before 0.5 have stored other sources of the function, whether public or private.
    let formerDigests: [String]

    static let inference = Self(
        number: 2,
        formerDigests: [
            "a696848a5353325af63b5f1d84b04cde05489636b6b6532ea3888bb6b03d2af3",
            "02729af103a64f68b4f8e25c2e09ea34b4f383c70f5e1b32c028301f1e671d57",
            "7968e7a894f1196ff1bec8425d3e2c9111a1e10e36a259be64495ef9a6feadd4",
            "7467132bc0b8adb3a6112bcb28f65d97967241200d35f11b739bc00ce793eedc",
        ])

    static let status = Self(
        number: 2,
        formerDigests: [
            "af36b4e48afa48afca2a9c3138d0d934f4a44aabaf265d18aa35fd28427eb738",
            "36d4598c4f384f9bdbbd6a55a73ef59fa94ab590edb03e43aff2e19d694a88af",
        ])

    static let batch = Self(
        number: 3,
        formerDigests: [
            "08cba1e3af6ac867f83ba0fcb78a8eeb5b69d4f7bfcfbce97cb3b619acb38918",
            "ee044e53613b5b2c7df63d4c00e74f5653e78aeee64425bbed2d5ab0f6b94bac",
            "d7482b8ea21977adc08a4dc19f770eddcde2f98ef4a30e2e867be0e1dc59cf34",
            "d9966033c4b5b1dc6e6660e2e708e3903f00fe679ffa3cf6296f83e7be7e24af",
        ])

    static let jobs = Self(
        number: 4,
        formerDigests: [
            "6aa251b65e5292757d2d111f1fccd96d2d31ad49414d2b515782a72b4ce1a674",
            "82b1d08cc10f0b1b9178508614a37fbde01b068511d2a6d58483535ba8bf6220",
            "69dba7a04654a9228c8909d74240cbff8c426a109a6a0e0eb3b1378ca0dda650",
            "6b09504a147c6b46ad9374a206ec609d39375ffd405721064ed6dbba8898aa17",
        ])
}
