import Testing

@testable import Base

struct ProgramEnvironmentTests {
    @Test(arguments: [
        ("PATH", false), ("HOME", false), ("PWD", false), ("SLURM_CONF", false), ("LD_LIBRARY_PATH", false),
        ("KRB5CCNAME", false), ("TOKENIZERS_PARALLELISM", false), ("https_proxy", false),
        ("OPENAI_API_KEY", true), ("AWS_ACCESS_KEY_ID", true), ("HF_TOKEN", true), ("PGPASSWORD", true),
        ("MYSQL_PWD", true), ("SLURM_JWT", true), ("GLOBUS_COMPUTE_CLIENT_SECRET", true), ("apiKey", true),
        ("GOOGLE_APPLICATION_CREDENTIALS", true), ("MESHNODE_TOKEN", true), ("MESHNODE_PASSPHRASE", true),
    ])
    func detectsSecretsByName(_ name: String, _ isSecret: Bool) {
        #expect(ProgramEnvironment.isNamedLikeSecret(name) == isSecret)
    }

    /// A variable that the configuration reads a secret from is passed only to the program that it is named for.
    @Test func secretsGoToTheProgramThatNeedsThem() {
        let entries = ["PATH=/bin", "LICENSE=of-another", "SITE_KEY=a=b", "broken"]
        func variables(passing: [String]) -> [String: String] {
            ProgramEnvironment.variables(of: entries, withholding: ["LICENSE"], passing: passing)
        }
        #expect(variables(passing: []) == ["PATH": "/bin"])
        #expect(variables(passing: ["SITE_KEY", "ABSENT"]) == ["PATH": "/bin", "SITE_KEY": "a=b"])
        #expect(variables(passing: ["LICENSE"]) == ["PATH": "/bin", "LICENSE": "of-another"])
    }
}
